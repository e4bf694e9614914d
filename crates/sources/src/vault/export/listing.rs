//! Reads the listing of a mount's certificates to its end.
//!
//! A policy of OpenBao may cut every listing, and nothing in a page says that more follow. Vault sends all keys at once, and
//! ignores the cursor.

use std::collections::{BTreeSet, HashSet};

use certus_pki::Serial;
use http::StatusCode;
use serde_json::Value;

use crate::vault::client::{Reason, Session, VaultError, refused, unlike_vault};

/// The most certificates of a mount, above the number in a ledger. It also bounds the number of pages.
const KEYS_MAX: usize = 5_000_000;

/// One answer to a listing.
pub(super) struct Page {
    pub(super) keys: Vec<String>,
    /// The details of each key.
    pub(super) info: Value,
    /// True if the server warns that it does not know the parameter `after`.
    ignores_cursor: bool,
}

impl Session<'_> {
    /// Returns the serial numbers of all certificates of a mount, sorted and with hyphens. `listed` are those of its issuers, and on its CRLs.
    pub(super) async fn serials(
        &self,
        mount: &str,
        listed: &HashSet<Serial>,
    ) -> Result<Vec<String>, VaultError> {
        let keys = self.all_keys(&format!("{mount}/certs")).await?;
        // A policy's filter can empty a page, which then looks like the end. It shows in a certificate that is
        // stored, and that the listing lacks.
        for serial in listed {
            let bytes: Vec<String> = serial.significant().iter().map(|byte| format!("{byte:02x}")).collect();
            let key = bytes.join("-");
            if keys.contains(&key) {
                continue;
            }
            match self.get(&format!("{mount}/cert/{key}")).await {
                Err(VaultError { status: Some(StatusCode::NOT_FOUND), .. }) => {}
                Err(error) => return Err(error),
                Ok(_) => {
                    let why =
                        refused("the listing of the mount's certificates is incomplete").fact("mount", mount);
                    return Err(why
                        .fact("it lacks", key)
                        .hint("use a token whose policy does not filter listings")
                        .into());
                }
            }
        }
        Ok(keys.into_iter().collect())
    }

    async fn all_keys(&self, path: &str) -> Result<BTreeSet<String>, VaultError> {
        let mut query = format!("{path}?list=true");
        let mut first = self.page(&query).await;
        if first.as_ref().is_err_and(|error| error.status == Some(StatusCode::FORBIDDEN)) {
            // A policy may require the parameter. Zero asks for as many as it allows.
            query += "&limit=0";
            first = self.page(&query).await;
        }
        let Some(first) = first? else { return Ok(BTreeSet::new()) };
        let stored = |key: &String| key.replace(':', "-");
        let mut all: BTreeSet<String> = first.keys.iter().map(stored).collect();
        let mut cursor = first.keys.last().map(stored);
        while let Some(after) = cursor.take() {
            let Some(page) = self.page(&format!("{query}&after={after}")).await? else { break };
            let before = all.len();
            all.extend(page.keys.iter().map(stored));
            if page.ignores_cursor || page.keys.is_empty() {
                break;
            }
            // The cursor is compared with the stored form of the keys, which has colons in old entries.
            cursor = match all.len() {
                count if count > KEYS_MAX => {
                    return Err(refused("the mount has too many certificates")
                        .compared(KEYS_MAX, count)
                        .into());
                }
                count if count > before => page.keys.last().map(stored),
                _ if after.contains('-') => Some(after.replace('-', ":")),
                _ if page.keys == first.keys => None,
                _ => {
                    return Err(refused("the listing does not advance")
                        .fact("path", path)
                        .fact("after", after)
                        .into());
                }
            };
        }
        Ok(all)
    }

    /// Requests one page. Returns `None` for an empty one, which is a 404 without an error.
    pub(super) async fn page(&self, query: &str) -> Result<Option<Page>, VaultError> {
        let mut answer = match self.get_json(query).await {
            Err(VaultError { status: Some(StatusCode::NOT_FOUND), reason: Reason::None, .. }) => {
                return Ok(None);
            }
            answer => answer?,
        };
        let is_key =
            |key: &&str| key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b":-".contains(&byte));
        let key = |key: &Value| key.as_str().filter(is_key).map(str::to_owned);
        let keys = answer["data"]["keys"].as_array().and_then(|keys| keys.iter().map(key).collect());
        let keys = keys.ok_or_else(|| unlike_vault(query))?;
        let mut warnings = answer["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let ignores_cursor = warnings.any(|warning| warning.contains("ignored") && warning.contains("after"));
        Ok(Some(Page { keys, info: answer["data"]["key_info"].take(), ignores_cursor }))
    }
}
