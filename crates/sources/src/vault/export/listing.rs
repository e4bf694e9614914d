//! Reads the listing of a mount's certificates to its end.
//!
//! A policy of OpenBao may cut every listing, and nothing in a page says that more follow. It may also filter keys out of a
//! page. Vault sends all keys at once, and ignores the cursor.

use std::collections::BTreeSet;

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
    /// Returns the serial numbers of all certificates of a mount, sorted and with hyphens.
    pub(super) async fn serials(&self, mount: &str) -> Result<Vec<String>, VaultError> {
        let path = format!("{mount}/certs");
        let mut limit = "";
        let mut first = self.whole_page(&path, "", limit).await;
        if first.as_ref().is_err_and(|error| error.status == Some(StatusCode::FORBIDDEN)) {
            // A policy may require the parameter. Zero asks for as many as it allows.
            limit = "&limit=0";
            first = self.whole_page(&path, "", limit).await;
        }
        let Some(first) = first? else { return Ok(Vec::new()) };
        let stored = |key: &String| key.replace(':', "-");
        let mut all: BTreeSet<String> = first.keys.iter().map(stored).collect();
        let mut cursor = first.keys.last().map(stored);
        while let Some(after) = cursor.take() {
            let Some(page) = self.whole_page(&path, &format!("&after={after}"), limit).await? else { break };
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
                        .fact("path", &path)
                        .fact("after", after)
                        .into());
                }
            };
        }
        Ok(all.into_iter().collect())
    }

    /// Requests one page, and fails if a policy has filtered it. `after` and `limit` are parts of the query, or empty.
    async fn whole_page(&self, path: &str, after: &str, limit: &str) -> Result<Option<Page>, VaultError> {
        let page = self.page(&format!("{path}?list=true{after}{limit}")).await?;
        let is_filtered = match page.as_ref().and_then(|page| Some((page.keys.len(), page.keys.last()?))) {
            // The server applies the limit before the filter, so a hidden key displaces the last one.
            Some((count, last)) => {
                let again = self.page(&format!("{path}?list=true{after}&limit={count}")).await?;
                again.is_none_or(|again| again.keys.len() < count && !again.keys.contains(last))
            }
            None => self.hides_all(path, after, limit).await?,
        };
        if is_filtered {
            let why = refused("the token's policy hides certificates of the mount").fact("path", path);
            return Err(why
                .hint("use a token whose policy has no list_scan_response_keys_filter_path for this path")
                .into());
        }
        Ok(page)
    }

    /// Returns true if a filter has emptied a page. With an unknown parameter, OpenBao answers the real end of a listing with a
    /// warning, but a filtered page still with 404. A request past all serial numbers confirms that the server makes this difference.
    async fn hides_all(&self, path: &str, after: &str, limit: &str) -> Result<bool, VaultError> {
        let query = format!("{path}?list=true{limit}&certus_probe=1");
        Ok(self.page(&format!("{query}{after}")).await?.is_none()
            && self.page(&format!("{query}&after=z")).await?.is_some_and(|page| page.keys.is_empty()))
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
        // An empty page with a warning has no `keys`.
        let is_empty = answer["data"].as_object().is_some_and(|data| data.is_empty());
        let keys = keys.or(is_empty.then(Vec::new)).ok_or_else(|| unlike_vault(query))?;
        let mut warnings = answer["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let ignores_cursor = warnings.any(|warning| warning.contains("ignored") && warning.contains("after"));
        Ok(Some(Page { keys, info: answer["data"]["key_info"].take(), ignores_cursor }))
    }
}
