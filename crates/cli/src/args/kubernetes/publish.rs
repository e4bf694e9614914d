//! `certus kubernetes publish`.

use std::path::PathBuf;

use certus_kubernetes::publish::PublishedFile;
use clap::Args;

use super::{SERVICE_ACCOUNT, object_name};

/// The API server accepts no longer ones.
const KEY_CHARS_MAX: usize = 253;

/// `certus kubernetes publish`.
#[derive(Args)]
#[command(
    after_help = "Creates the objects that do not exist. Other keys of an object stay as they are, so several
applications can write to the same one. Run it again after a change of the files.

A ConfigMap is public: a file with a private key or a token is refused there, and belongs in a
Secret. All files are checked before anything is written.

It runs in a pod. The pod's service account needs the verbs `create` and `patch` for each object.
A Role can limit both to the names of these objects.

Examples:
  certus kubernetes publish --config-map demo-trust/ca.crt=/certs/ca.crt
      writes the file /certs/ca.crt to the key ca.crt of the ConfigMap demo-trust
  certus kubernetes publish --config-map demo-trust/ca.crt=/certs/ca.crt \\
      --secret demo-token/token=/tokens/demo.jwt
      also writes a token to the Secret demo-token
  certus kubernetes publish --secret web/tls.crt=/tls/tls.crt --secret web/tls.key=/tls/tls.key"
)]
pub struct KubernetesPublish {
    /// Write FILE to the key KEY of the ConfigMap NAME; may be repeated
    #[arg(
        long,
        value_name = "NAME/KEY=FILE",
        value_parser = published_file,
        required_unless_present = "secret"
    )]
    pub config_map: Vec<PublishedFile>,
    /// Write FILE to the key KEY of the Secret NAME; may be repeated
    #[arg(long, value_name = "NAME/KEY=FILE", value_parser = published_file)]
    pub secret: Vec<PublishedFile>,
    /// Folder with the pod's service account
    #[arg(long, value_name = "DIR", default_value = SERVICE_ACCOUNT)]
    pub service_account_dir: PathBuf,
}

fn published_file(text: &str) -> Result<PublishedFile, String> {
    let parts = text.split_once('=').and_then(|(target, path)| Some((target.split_once('/')?, path)));
    let Some(((object, key), path)) = parts.filter(|(_, path)| !path.is_empty()) else {
        return Err("expected NAME/KEY=FILE, as demo-trust/ca.crt=/certs/ca.crt".to_owned());
    };
    let is_known = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    // Kubelet makes a file of each key.
    let is_file = !key.is_empty() && key != "." && !key.starts_with("..");
    if !is_file || !key.chars().all(is_known) || key.len() > KEY_CHARS_MAX {
        return Err("a key has letters, digits, hyphens, underscores and dots, as ca.crt".to_owned());
    }
    let object = object_name(object).map_err(|why| format!("{why} before the slash"))?;
    Ok(PublishedFile { object, key: key.to_owned(), path: path.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_has_an_object_and_a_key() {
        let file = published_file("demo-trust/ca.crt=/certs/a=b.crt").unwrap();
        assert_eq!((file.object.as_str(), file.key.as_str()), ("demo-trust", "ca.crt"));
        assert_eq!(file.path, PathBuf::from("/certs/a=b.crt"));
        for wrong in ["ca.crt", "demo/ca.crt", "demo=/ca.crt", "demo/ca.crt=", "demo/=f", "demo/a/b=f"] {
            assert!(published_file(wrong).is_err(), "{wrong}");
        }
        for wrong in ["Demo/a=f", "../a=f", "demo/..=f", "demo/..data=f", "demo/a b=f"] {
            assert!(published_file(wrong).is_err(), "{wrong}");
        }
    }
}
