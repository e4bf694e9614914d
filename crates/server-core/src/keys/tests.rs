//! The content of a manager's directory, also after a crash between two writes.

use std::os::unix::fs::MetadataExt;

use certus_pki::PrivateKey;
use certus_pki::{CaPlan, KeyType, Lifetime, Signer, UnixTime, Validity};

use super::issuer_files::{IssuerFiles, NEXT_ISSUER};
use super::*;
use crate::keys::sealing::Purpose;
use crate::keys::signing_root::SigningRoot;

const ISSUER: &str = IssuerFiles::of(IssuerPurpose::Nodes).certificate;
const ISSUER_KEY: &str = IssuerFiles::of(IssuerPurpose::Nodes).key_suffix;
const NOW: UnixTime = UnixTime::from_secs(1_795_305_600);

struct Fixture {
    dir: tempfile::TempDir,
    manager_dir: ManagerDir,
    cluster: ClusterName,
    cluster_key: SealingKey,
    root_key: PrivateKey,
    root: Issuer,
}

fn fixture() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let manager_dir = ManagerDir::of(dir.path());
    manager_dir.create().unwrap();
    let cluster: ClusterName = "prod".parse().unwrap();
    let root_key = PrivateKey::generate(KeyType::P256).ok().unwrap();
    let plan = CaPlan::root(&cluster, Validity::starting(NOW, Lifetime::from_days(3650)));
    let root = Issuer::self_signed(&plan, fresh_serial().unwrap(), &root_key).unwrap();
    Fixture { dir, manager_dir, cluster, cluster_key: SealingKey::generate().ok().unwrap(), root_key, root }
}

impl Fixture {
    fn issuer(&self) -> IssuingKey {
        let key = PrivateKey::generate(KeyType::P256).ok().unwrap();
        let plan = CaPlan::issuer(&self.cluster, "m1", Validity::starting(NOW, Lifetime::from_days(365)));
        let serial = fresh_serial().unwrap();
        let issuer = self.root.sign_ca(&plan, key.public_key(), serial, &self.root_key).unwrap();
        IssuingKey { issuer, key: certus_hsm::CaKey::Memory(key).into() }
    }

    /// The directory as a later start finds it: nothing in memory.
    fn restarted(&self) -> ManagerDir {
        ManagerDir::of(self.dir.path())
    }

    fn holds(&self, secret: &[u8]) -> bool {
        let files = fs::read_dir(self.manager_dir.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut contents = files.filter(|path| path.is_file()).map(|path| fs::read(path).unwrap());
        contents.any(|content| content.windows(secret.len()).any(|window| window == secret))
    }
}

fn passphrase() -> Passphrase {
    Passphrase::new("correct horse".to_owned())
}

#[test]
fn i7_a_locked_cluster_key_is_in_no_file_unencrypted() {
    let test = fixture();
    let secret = *test.cluster_key.reveal();
    let write = |lock: Option<&Passphrase>| {
        test.manager_dir.write_cluster_key(&test.cluster, &test.cluster_key, lock).unwrap();
    };
    write(None);
    assert!(test.holds(&secret));
    assert!(test.restarted().cluster_key().ok().unwrap().reveal() == &secret);

    // A second name of the old file shows that its content is overwritten.
    let old = test.dir.path().join("old");
    fs::hard_link(test.manager_dir.path().join(CLUSTER_KEY), &old).unwrap();
    write(Some(&passphrase()));
    assert_eq!(fs::read(&old).unwrap(), [0; 32]);
    assert!(!test.holds(&secret));
    let error = test.restarted().cluster_key().err().unwrap();
    assert_eq!(error.explain().code, error_code::LOCKED);
    let StoredKey::Locked(wrapped) = test.restarted().stored_cluster_key().unwrap() else { panic!() };
    let opened = test.restarted();
    opened.hold(wrapped.open(&passphrase()).ok().unwrap());
    assert!(opened.clone().cluster_key().ok().unwrap().reveal() == &secret);
    let mode = fs::metadata(test.manager_dir.path().join(CLUSTER_KEY)).unwrap().mode();
    assert_eq!(mode & 0o7777, 0o600);

    write(None);
    assert!(test.restarted().cluster_key().ok().unwrap().reveal() == &secret);
}

/// A crash before the rename leaves the old file and a half-written or whole new one beside it.
#[test]
fn a_crash_during_a_change_of_the_lock_leaves_a_complete_key() {
    let test = fixture();
    let secret = *test.cluster_key.reveal();
    test.manager_dir.write_cluster_key(&test.cluster, &test.cluster_key, Some(&passphrase())).unwrap();
    let locked = fs::read(test.manager_dir.path().join(CLUSTER_KEY)).unwrap();
    for left_over in [&secret[..], &secret[..7], b""] {
        let unfinished = test.manager_dir.path().join("cluster.key.new");
        fs::write(&unfinished, left_over).unwrap();
        let later = test.restarted();
        later.remove_unfinished().unwrap();
        assert!(!test.holds(&secret), "the unfinished plain key is deleted");
        assert_eq!(fs::read(test.manager_dir.path().join(CLUSTER_KEY)).unwrap(), locked);
        let StoredKey::Locked(wrapped) = later.stored_cluster_key().unwrap() else { panic!() };
        assert!(wrapped.open(&passphrase()).is_ok());
    }
}

#[test]
fn a_root_data_key_is_overwritten_and_not_just_unlinked() {
    let test = fixture();
    let root = test.root.key_hash();
    let data_key = SealingKey::generate().ok().unwrap();
    let write = || {
        let manager_dir = &test.manager_dir;
        manager_dir.write_root_data_key(&test.cluster, &test.cluster_key, &root, &data_key).unwrap();
    };
    let document = test.root_key.to_pkcs8_der().ok().unwrap();
    let sealed = data_key.seal(Purpose::RootKey, &test.cluster, &root, &document).unwrap();
    let signing = |sealed: &[u8]| {
        let (der, not_after) = (Vec::new(), certus_pki::UnixTime::default());
        let key_sealed = sealed.to_vec();
        SigningRoot::new(
            certus_ca::RootRecord { key_hash: root, der, not_after, active: true, key_sealed },
            root,
        )
    };
    let open = |sealed: &[u8]| test.manager_dir.root_key(&test.cluster, &test.cluster_key, &signing(sealed));
    test.manager_dir.hold(SealingKey::from_bytes(test.cluster_key.reveal()).ok().unwrap());
    write();
    assert!(open(&sealed).is_ok());
    let (_, revealed) = test.manager_dir.reveal_for_sealing(&test.cluster, &signing(&sealed)).ok().unwrap();
    assert!(revealed.unwrap().reveal() == data_key.reveal());

    let old = test.dir.path().join("old");
    fs::hard_link(test.manager_dir.path().join(ROOT_DATA_KEY), &old).unwrap();
    assert!(test.manager_dir.destroy_root_data_key().unwrap());
    assert!(fs::read(&old).unwrap().iter().all(|byte| *byte == 0));
    assert!(!test.manager_dir.destroy_root_data_key().unwrap());
    assert!(matches!(open(&sealed), Err(KeysError::RootNotHere { .. })));
    assert!(matches!(open(b""), Err(KeysError::RootOffline { .. })));
    assert_eq!(open(b"").err().unwrap().explain().code, error_code::ROOT_OFFLINE);
    assert!(test.manager_dir.reveal_for_sealing(&test.cluster, &signing(&sealed)).ok().unwrap().1.is_none());
}

/// A compromised or offline root is replaced by one with another data key. The manager may stop before the
/// log decides, after it, and while it replaces the file.
#[test]
fn a_crash_between_two_root_data_keys_keeps_that_of_the_root_that_signs() {
    for replaced in [false, true] {
        let test = fixture();
        let (cluster, cluster_key) = (&test.cluster, &test.cluster_key);
        let [former, next] = [(); 2].map(|()| {
            let (key, data_key) =
                (PrivateKey::generate(KeyType::P256).ok().unwrap(), SealingKey::generate().ok().unwrap());
            let (root, document) = (key.public_key().hash(), key.to_pkcs8_der().ok().unwrap());
            let key_sealed = data_key.seal(Purpose::RootKey, cluster, &root, &document).unwrap();
            let (der, not_after) = (Vec::new(), UnixTime::default());
            let record = certus_ca::RootRecord { key_hash: root, der, not_after, active: true, key_sealed };
            (SigningRoot::new(record, root), data_key)
        });
        let dir = &test.manager_dir;
        dir.write_root_data_key(cluster, cluster_key, &former.0.key_hash, &former.1).unwrap();
        dir.write_next_root_data_key(cluster, cluster_key, &next.0.key_hash, &next.1).unwrap();
        let (signing, gone) = if replaced { (next.0, ROOT_DATA_KEY) } else { (former.0, NEXT_ROOT_DATA_KEY) };
        let opens = || test.restarted().root_key(cluster, cluster_key, &signing).is_ok();
        assert!(opens(), "replaced: {replaced}");

        // A second name of the file shows that its content is overwritten.
        let old = test.dir.path().join("old");
        fs::hard_link(dir.path().join(gone), &old).unwrap();
        if replaced {
            // The former one is deleted first.
            fs::remove_file(dir.path().join(ROOT_DATA_KEY)).unwrap();
            assert!(opens());
            fs::hard_link(&old, dir.path().join(ROOT_DATA_KEY)).unwrap();
        }
        // A file that cannot be read is kept.
        let next_file = dir.path().join(NEXT_ROOT_DATA_KEY);
        let set_length =
            |length| fs::File::options().write(true).open(&next_file).unwrap().set_len(length).unwrap();
        let length = fs::metadata(&next_file).unwrap().len();
        set_length(FILE_BYTES_MAX + 1);
        assert!(test.restarted().settle_root_data_key(cluster, cluster_key, &signing).is_err());
        set_length(length);

        test.restarted().settle_root_data_key(cluster, cluster_key, &signing).unwrap();
        assert!(opens() && !dir.path().join(NEXT_ROOT_DATA_KEY).exists(), "replaced: {replaced}");
        assert!(fs::read(&old).unwrap().iter().all(|byte| *byte == 0));
    }
}

#[test]
fn the_next_issuer_replaces_the_current_one_also_after_a_crash() {
    let test = fixture();
    let (current, next) = (test.issuer(), test.issuer());
    let (manager_dir, cluster, key) = (&test.manager_dir, &test.cluster, &test.cluster_key);
    manager_dir.write_issuer(IssuerPurpose::Nodes, cluster, key, &current, &[]).unwrap();
    assert!(manager_dir.next_issuer().unwrap().is_none());
    manager_dir.write_next_issuer(cluster, key, &next).unwrap();
    let found = manager_dir.next_issuer().unwrap().unwrap();
    assert_eq!(found.key_hash(), next.issuer.key_hash());
    assert!(manager_dir.issuing_key_of(IssuerPurpose::Nodes, cluster, key, found).is_ok());
    // The key of the current issuer is still there.
    assert_eq!(
        manager_dir.issuing_key(IssuerPurpose::Nodes, cluster, key).unwrap().issuer.key_hash(),
        current.issuer.key_hash()
    );

    // A crash after the replacement, before the other file was removed.
    fs::copy(manager_dir.path().join(NEXT_ISSUER), manager_dir.path().join(ISSUER)).unwrap();
    assert!(manager_dir.next_issuer().unwrap().is_none());
    assert_eq!(
        manager_dir.issuing_key(IssuerPurpose::Nodes, cluster, key).unwrap().issuer.key_hash(),
        next.issuer.key_hash()
    );

    manager_dir.write_issuer(IssuerPurpose::Nodes, cluster, key, &next, &[]).unwrap();
    assert!(!manager_dir.path().join(NEXT_ISSUER).exists());
    let keys = fs::read_dir(manager_dir.path()).unwrap();
    let keys =
        keys.filter(|entry| entry.as_ref().unwrap().file_name().to_string_lossy().ends_with(ISSUER_KEY));
    assert_eq!(keys.count(), 1);
}

#[test]
fn a_former_issuer_for_services_still_signs_revocation_lists() {
    let test = fixture();
    let (manager_dir, cluster, key) = (&test.manager_dir, &test.cluster, &test.cluster_key);
    let [first, second, third] = [(); 3].map(|()| test.issuer());
    let hash = |issuing: &IssuingKey| issuing.issuer.key_hash();
    let write = |issuing, former: &[Sha256]| {
        manager_dir.write_issuer(IssuerPurpose::Services, cluster, key, issuing, former).unwrap();
        assert_eq!(
            hash(&manager_dir.issuing_key(IssuerPurpose::Services, cluster, key).unwrap()),
            hash(issuing)
        );
    };
    write(&first, &[]);
    write(&second, &[hash(&first)]);
    let former =
        manager_dir.issuing_key_of(IssuerPurpose::Services, cluster, key, first.issuer.clone()).unwrap();
    assert_eq!(former.key.public_key().hash(), hash(&first));
    write(&third, &[hash(&second)]);
    assert!(
        !manager_dir.has_issuer_key(IssuerPurpose::Services, &hash(&first)),
        "its certificates have expired"
    );
    assert!(manager_dir.has_issuer_key(IssuerPurpose::Services, &hash(&second)));
}
