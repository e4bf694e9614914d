//! The paths of files outside the CA directory, so that a project can be moved or copied.
//!
//! The ledger has such a path as the directory, a marker, and the way from there: `/srv/shop/pki/./../tls/web.crt`.

use std::path::{Component, Path, PathBuf};

/// No other path in a ledger has this, because making a path absolute removes it.
const MARKER: &str = "/./";

/// Returns `file` as the ledger in `dir` records it. `dir` has no links.
pub(super) fn recorded(dir: &Path, file: &str) -> String {
    let path = Path::new(file);
    if !path.is_absolute() {
        return file.to_owned();
    }
    let shared = dir.components().zip(path.components()).take_while(|(one, other)| one == other).count();
    let up = dir.components().skip(shared).map(|_| Component::ParentDir);
    format!(
        "{}{MARKER}{}",
        dir.display(),
        PathBuf::from_iter(up.chain(path.components().skip(shared))).display()
    )
}

/// Returns the directory in which `file` was recorded, and the way from there.
pub(super) fn parts(file: &str) -> Option<(&Path, &Path)> {
    let (dir, way) = file.split_once(MARKER).filter(|(dir, _)| dir.starts_with('/'))?;
    Some((Path::new(dir), Path::new(way)))
}

/// Returns the file that a record in `dir` means today. `left` are the places that the directory has moved away from, the
/// latest first. So a copy of the directory never means a file of the original's.
pub(super) fn resolved(dir: &Path, left: &[PathBuf], file: &str, exists: impl Fn(&Path) -> bool) -> String {
    let Some((former, way)) = parts(file) else { return file.to_owned() };
    let up = way.components().take_while(|part| *part == Component::ParentDir).count();
    let from = |dir: &Path| {
        dir.ancestors().nth(up).unwrap_or(Path::new("/")).join(PathBuf::from_iter(way.components().skip(up)))
    };
    // If only the directory has moved, the file is where it was.
    let mut places = std::iter::once(dir).chain(left.iter().map(PathBuf::as_path)).map(from);
    let found = (former != dir).then(|| places.find(|place| exists(place))).flatten();
    found.unwrap_or_else(|| from(dir)).to_string_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_follows_its_project() {
        let line = recorded(Path::new("/live/pki"), "/live/tls/web.crt");
        assert_eq!(line, "/live/pki/./../tls/web.crt");
        for (case, dir, existing, expected) in [
            ("unmoved", "/live/pki", &[][..], "/live/tls/web.crt"),
            (
                "copied",
                "/trial/pki",
                &["/live/pki", "/live/tls/web.crt", "/trial/tls/web.crt"],
                "/trial/tls/web.crt",
            ),
            (
                "copied without the file",
                "/trial/pki",
                &["/live/pki", "/live/tls/web.crt"],
                "/trial/tls/web.crt",
            ),
            ("moved", "/a/b/pki", &["/a/b/tls/web.crt"], "/a/b/tls/web.crt"),
            ("checked out without the file", "/ci/pki", &[], "/ci/tls/web.crt"),
            ("only the CA has moved", "/safe/ca", &["/live/tls/web.crt"], "/live/tls/web.crt"),
        ] {
            let exists = |path: &Path| existing.iter().any(|one| Path::new(one) == path);
            let left =
                Vec::from_iter([PathBuf::from("/live/pki")].into_iter().filter(|former| !exists(former)));
            assert_eq!(resolved(Path::new(dir), &left, &line, exists), expected, "{case}");
        }
    }

    #[test]
    fn other_paths_stay() {
        for file in ["", "server/web.crt", "/etc/nginx/web.crt", "/live/x/../tls/web.crt"] {
            let dir = Path::new("/live/pki");
            assert_eq!(resolved(dir, &[], file, |_| true), file);
            assert_eq!(resolved(dir, &[], &recorded(dir, file), |_| true), file);
        }
    }
}
