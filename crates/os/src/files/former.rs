//! What a new file inherits from the file that it replaces: owner, group, POSIX ACL and other extended attributes.
//!
//! If a file has an ACL, the group bits of its mode are the ACL's mask (acl(5)). The mode without the ACL would give
//! those rights to the file's group.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::path::Path;

use crate::system::{Attribute, attributes_at, attributes_of, remove_attribute, set_attribute};

/// The access to a file that is about to be replaced.
pub struct FormerFile {
    meta: Metadata,
    acl: Option<Vec<u8>>,
    others: Vec<Attribute>,
}

impl FormerFile {
    /// Reads the access to the file at `path`. Follows symbolic links.
    pub fn at(path: &Path) -> io::Result<FormerFile> {
        Ok(FormerFile::new(path.metadata()?, attributes_at(path)?))
    }

    /// Reads the access to an open file.
    pub(super) fn of(file: &File) -> io::Result<FormerFile> {
        Ok(FormerFile::new(file.metadata()?, attributes_of(file)?))
    }

    fn new(meta: Metadata, mut others: Vec<Attribute>) -> FormerFile {
        let acl = others.extract_if(.., |attribute| attribute.name == ACL).next().map(|acl| acl.value);
        others.retain(|attribute| !OF_CONTENT.contains(&&attribute.name[..]));
        FormerFile { meta, acl, others }
    }

    /// Returns the file's metadata.
    pub fn metadata(&self) -> &Metadata {
        &self.meta
    }

    /// Leaves out the ACL, for a file that only its owner may read.
    #[must_use]
    pub fn without_acl(self) -> FormerFile {
        FormerFile { acl: None, ..self }
    }

    /// Gives a new file this mode, and the former file's owner, group and attributes, as far as this user may. The users and
    /// groups that the ACL names keep their rights. Returns false if the owner or the group was not preserved. Another
    /// group then gets no more than everybody has.
    pub fn hand_over(&self, new: &File, mode: u32) -> io::Result<bool> {
        let made = new.metadata()?;
        let keeps_group = made.gid() == self.meta.gid() || fchown(new, None, Some(self.meta.gid())).is_ok();
        self.set_permissions(
            new,
            if keeps_group { mode & 0o7777 } else { mode & (0o7707 | (mode & 0o7) << 3) },
        )?;
        // This comes last, because only root may change another user's file.
        let keeps_user = made.uid() == self.meta.uid() || fchown(new, Some(self.meta.uid()), None).is_ok();
        Ok(keeps_group && keeps_user)
    }

    /// Sets the attributes and the mode of a new file that only its owner can read so far.
    pub(super) fn set_permissions(&self, new: &File, mode: u32) -> io::Result<()> {
        let present = attributes_of(new)?;
        for attribute in self.others.iter().filter(|attribute| !present.contains(attribute)) {
            match set_attribute(new, &attribute.name, &attribute.value) {
                // As with the owner: most labels need privileges, and a mount option may fix them.
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported
                    ) => {}
                set => set?,
            }
        }
        match &self.acl {
            // This sets the mode too.
            Some(acl) => return set_attribute(new, ACL, &with_mode(acl, mode)),
            // The directory's default ACL would admit users whom the former file kept out.
            None if present.iter().any(|attribute| attribute.name == ACL) => remove_attribute(new, ACL)?,
            None => {}
        }
        set_mode(new, mode)
    }
}

/// Sets the mode of a new file. Some mounts deny that: the file then keeps their mode, unless that opens it to more readers.
pub fn set_mode(new: &File, mode: u32) -> io::Result<()> {
    new.set_permissions(Permissions::from_mode(mode)).or_else(|error| {
        let is_denied = matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported);
        if is_denied && new.metadata()?.mode() & !mode & 0o044 == 0 { Ok(()) } else { Err(error) }
    })
}

/// Returns an ACL in which the owner and others have the rights of `mode`, and the file's group no more than those.
/// The kernel's format is a version of 4 bytes, then 8 bytes for each entry: tag, rights and id, in little-endian order.
fn with_mode(acl: &[u8], mode: u32) -> Vec<u8> {
    let mut acl = acl.to_vec();
    let rights = |shift: u32| (mode >> shift & 0o7).to_le_bytes()[0];
    for entry in acl.get_mut(4..).unwrap_or_default().as_chunks_mut::<8>().0 {
        match entry[0] {
            OWNER => entry[2] = rights(6),
            OWNING_GROUP => entry[2] &= rights(3),
            OTHERS => entry[2] = rights(0),
            _ => {}
        }
    }
    acl
}

const ACL: &[u8] = b"system.posix_acl_access";
/// The tags of ACL entries (`linux/posix_acl.h`).
const OWNER: u8 = 0x01;
const OWNING_GROUP: u8 = 0x04;
const OTHERS: u8 = 0x20;
/// The attributes that vouch for the former content.
const OF_CONTENT: [&[u8]; 3] = [b"security.capability", b"security.evm", b"security.ima"];

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::files::directory::{Access, Directory};
    use crate::files::replace::Replacement;

    /// Returns an ACL that lets the user 4141 read, and gives the file's group and others these rights.
    fn acl(group: u8, others: u8) -> Vec<u8> {
        let none = u32::MAX;
        let entries = [
            (OWNER, 6, none),
            (0x02, 4, 4141),
            (OWNING_GROUP, group, none),
            (0x10, 4, none),
            (OTHERS, others, none),
        ];
        let entries =
            entries.into_iter().flat_map(|(tag, rights, id)| [[tag, 0, rights, 0], id.to_le_bytes()]);
        std::iter::once(2u32.to_le_bytes()).chain(entries).flatten().collect()
    }

    fn value(path: &Path, name: &[u8]) -> Option<Vec<u8>> {
        attributes_at(path).unwrap().into_iter().find(|found| found.name == name).map(|found| found.value)
    }

    #[test]
    fn a_narrower_mode_leaves_the_named_users_their_rights() {
        for (old, mode, new) in [
            (acl(0, 0), 0o640, acl(0, 0)),
            (acl(4, 4), 0o644, acl(4, 4)),
            (acl(4, 4), 0o640, acl(4, 0)),
            (acl(4, 4), 0o600, acl(0, 0)),
        ] {
            assert_eq!(with_mode(&old, mode), new, "{mode:o}");
        }
    }

    #[test]
    fn a_new_file_has_the_attributes_of_the_former_one_and_no_others() {
        let replacements: [fn(&Path); 2] = [
            |path| {
                _ = Replacement::of(path).write_like(b"new", 0o640, &FormerFile::at(path).unwrap()).unwrap()
            },
            |path| {
                Directory::open(path.parent().unwrap())
                    .unwrap()
                    .replace("key", b"new", Access::mode(0o640))
                    .unwrap()
            },
        ];
        for replace in replacements {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("key");
            let file = File::create(&path).unwrap();
            if set_attribute(&file, ACL, &acl(0, 0))
                .and_then(|()| set_attribute(&file, b"user.label", b"web"))
                .is_err()
            {
                // This file system has nothing to lose.
                return;
            }
            replace(&path);
            assert_eq!(fs::read(&path).unwrap(), b"new");
            assert_eq!(value(&path, ACL), Some(acl(0, 0)));
            assert_eq!(value(&path, b"user.label"), Some(b"web".to_vec()));

            remove_attribute(&File::open(&path).unwrap(), ACL).unwrap();
            set_attribute(&File::open(dir.path()).unwrap(), b"system.posix_acl_default", &acl(0, 0)).unwrap();
            replace(&path);
            assert_eq!(value(&path, ACL), None);
        }
    }
}
