//! The keychain of macOS. A script plays `security`, in a root directory of the test's own.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use test_requirements::{has_program, is_root};

use crate::support::harness::{Said, World};

const KEYCHAIN: &str = "/Library/Keychains/System.keychain";
const ROOT: &str = "0";
const NOBODY: &str = "65534";

/// Accepts only the calls that Certus should make. It keeps entries and trust settings as files, by their hashes.
/// With the file `cancel`, the user cancels the dialog for the password.
const SECURITY: &str = r#"#!/bin/sh
keychain=/Library/Keychains/System.keychain
for last; do :; done
hash_of() { grep -v -e ----- "$1" | base64 -d | sha256sum | cut -c1-64 | tr a-f A-F; }
ask() { [ ! -e cancel ] || { echo 'the authorization was canceled' >&2; exit 1; }; }
case "$*" in
    "find-certificate -a -p $keychain") find entries -type f -exec cat {} + ;;
    "verify-cert -p basic -l -L -c $last") [ -e "settings/$(hash_of "$last")" ] ;;
    "add-trusted-cert -d -r trustRoot -p ssl -p basic -k $keychain $last")
        cp "$last" "entries/$(hash_of "$last")" && ask && : >"settings/$(hash_of "$last")" ;;
    "remove-trusted-cert -d $last") ask && rm "settings/$(hash_of "$last")" ;;
    "delete-certificate -Z $3 $keychain") rm "entries/$3" ;;
    *) echo "unknown call: $*" >&2; exit 2 ;;
esac
"#;

/// Runs the binary `$1` as the user `$2`. It sees the machine's programs read-only, and none of its trust stores
/// in `/etc`.
const IN_MAC: &str = r#"
binary=$1 user=$2; shift 2
mount -t tmpfs -o mode=755 none mac
mkdir -p mac/Library/Keychains mac/dev mac/tmp mac/world
chmod 755 mac/Library mac/Library/Keychains mac/dev; chmod 1777 mac/tmp
touch mac/Library/Keychains/System.keychain mac/dev/null mac/certus
for dir in usr bin lib lib64; do
    if [ -e "/$dir" ]; then mkdir "mac/$dir"; mount -o bind,ro "/$dir/" "mac/$dir"; fi
done
mount --bind /dev/null mac/dev/null; mount -o bind,ro "$binary" mac/certus; mount --bind . mac/world
exec chroot --userspec="$user:$user" mac env -i -C /world PATH=/world/bin:/usr/bin:/bin /certus trust "$@"
"#;

/// A machine with a keychain, and the roots `a.crt` and `b.crt`.
struct Mac(World);

impl Mac {
    fn new() -> Option<Mac> {
        if !is_root("a mount namespace") || !has_program("unshare") {
            return None;
        }
        let world = World::new();
        for dir in ["", "mac", "bin", "entries", "settings"] {
            fs::create_dir_all(world.path(dir)).unwrap();
            fs::set_permissions(world.path(dir), Permissions::from_mode(0o755)).unwrap();
        }
        world.write_program("bin/security", SECURITY);
        for name in ["a", "b"] {
            world.run(&["ca", "init", "--preset", "mesh", "--permit", ".internal", "-o", name]).ok();
            let root = fs::read_to_string(world.path(name).join("ca.crt")).unwrap();
            let file = world.write(&format!("{name}.crt"), &root);
            fs::set_permissions(file, Permissions::from_mode(0o644)).unwrap();
        }
        Some(Mac(world))
    }

    fn trust(&self, user: &str, words: &[&str]) -> Said {
        let shell = ["--mount", "sh", "-ec", IN_MAC, "sh", env!("CARGO_BIN_EXE_certus"), user];
        self.0.run_with(self.0.command_of("unshare".as_ref(), &[&shell, words].concat()), "")
    }

    /// Returns whether the root is trusted after the command, and whether the command changed that.
    #[track_caller]
    fn after(&self, verb: &str, file: &str) -> (bool, bool) {
        let report = self.trust(ROOT, &[verb, file, "--json"]).ok().json();
        let store = &report["stores"][0];
        assert_eq!((store["store"].as_str(), store["path"].as_str()), (Some("system"), Some(KEYCHAIN)));
        (store["trusted"] == true, store["changed"] == true)
    }

    fn count(&self, dir: &str) -> usize {
        fs::read_dir(self.0.path(dir)).unwrap().count()
    }
}

#[test]
fn a_root_is_trusted_by_the_keychain_until_it_is_removed() {
    let Some(mac) = Mac::new() else { return };
    assert_eq!(mac.after("status", "a.crt"), (false, false));
    assert_eq!(mac.after("install", "a.crt"), (true, true));
    assert_eq!(mac.after("install", "a.crt"), (true, false));
    assert_eq!(mac.after("install", "b.crt"), (true, true));
    assert_eq!(mac.after("uninstall", "a.crt"), (false, true));
    assert_eq!(mac.after("uninstall", "a.crt"), (false, false));
    assert_eq!(mac.after("status", "b.crt"), (true, false));
    assert_eq!(mac.count("entries"), 1);

    // An entry without trust settings is not trusted, and is removed too.
    fs::remove_dir_all(mac.0.path("settings")).unwrap();
    assert_eq!(mac.after("status", "b.crt"), (false, false));
    assert_eq!(mac.after("uninstall", "b.crt"), (false, false));
    assert_eq!(mac.count("entries"), 0);
}

#[test]
fn the_keychain_stays_unchanged_without_root_or_the_password() {
    let Some(mac) = Mac::new() else { return };
    mac.trust(NOBODY, &["status", "a.crt"]).ok();
    let said = mac.trust(NOBODY, &["install", "a.crt"]).failed(1, "CT-3101");
    assert!(said.stderr.contains("sudo certus trust install /world/a.crt --store system"), "{}", said.stderr);

    assert_eq!(mac.after("install", "a.crt"), (true, true));
    mac.0.write("cancel", "");
    for words in [["install", "b.crt"], ["uninstall", "a.crt"]] {
        let said = mac.trust(ROOT, &words).failed(1, "CT-3101");
        assert!(said.stderr.contains("was canceled") && said.stderr.contains("password"), "{}", said.stderr);
        assert_eq!((mac.count("entries"), mac.count("settings")), (1, 1));
    }

    fs::remove_file(mac.0.path("bin/security")).unwrap();
    let said = mac.trust(ROOT, &["status", "a.crt"]).failed(1, "CT-3101");
    assert!(
        said.stderr.contains("cannot run security") && said.stdout.contains("unknown"),
        "{}",
        said.stdout
    );
}
