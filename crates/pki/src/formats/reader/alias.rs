//! Selects one key with its chain from a PKCS#12 container that has several.

use super::{Contents, containers, object_kind};
use crate::base::diagnostic::{Diagnostic, Explain};
use crate::encoding::pem::{self, Block};
use crate::inspect::{AnyPrivateKey, Details};
use crate::key::KeyError;
use crate::names::name::shown;

impl Contents {
    /// Keeps only the key with this alias (friendly name), its certificate and the issuers. Without several keys that
    /// have aliases, nothing changes. As in Java, the case of letters does not count.
    ///
    /// # Errors
    /// No key has the alias, or none is given. The error lists the aliases.
    pub fn select(&mut self, alias: Option<&str>) -> Result<(), Diagnostic> {
        let actual = self.labelled(pem::PRIVATE_KEY).count();
        if actual < 2 || self.aliases.is_empty() {
            return Ok(());
        }
        let alias = alias.map(str::to_lowercase);
        let mut found = self.aliases.iter().filter(|(name, _)| Some(name.to_lowercase()) == alias);
        let (Some((_, index)), None) = (found.next(), found.next()) else {
            let names: Vec<String> = self.aliases.iter().map(|(name, _)| shown(name)).collect();
            let diagnostic = KeyError::NotOne { came: actual }.explain().fact("aliases", names.join(", "));
            return Err(diagnostic.hint("choose one of them with --alias NAME"));
        };
        let Some(key) = self.blocks.get(*index) else { return Ok(()) };
        let hash = AnyPrivateKey::from_block(key, None)?.public().map(|key| key.hash);
        let certificates: Vec<&Block> = self.labelled(pem::CERTIFICATE).collect();
        let matches_key =
            |block: &&Block| Details::read(&block.der).is_ok_and(|details| Some(details.key.hash) == hash);
        let names: Vec<_> =
            certificates.iter().map(|block| object_kind::names(&block.der).unwrap_or_default()).collect();
        let chain = certificates.iter().position(matches_key).map(|leaf| containers::chain_of(&names, leaf));
        let chain = chain.into_iter().flatten().map(|index| certificates[index]);
        self.blocks = std::iter::once(key).chain(chain).cloned().collect();
        self.aliases.clear();
        Ok(())
    }
}
