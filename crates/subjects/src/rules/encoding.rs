//! The persisted encoding of a join rule. A rule that needs no later feature keeps its original encoding.

use certus_pki::Sha256;

use super::{AdmissionRule, Condition, Login};
use crate::format::{Malformed, Persist, Reader, Writer};

impl Persist for AdmissionRule {
    fn write(&self, out: &mut Writer) {
        self.name.write(out);
        out.bytes(self.issuer.as_str().as_bytes());
        write_text(self.roots.as_deref(), out);
        write_text(self.keys.as_deref(), out);
        self.audience.write(out);
        if !self.groups.is_empty() || self.named_address_claims().is_some() {
            out.byte(GROUPS_FIRST);
            self.groups.write(out);
            self.named_address_claims().write(out);
        }
        write_login(self.login.as_ref(), out);
        self.claims.write(out);
        self.token_lifetime_max.write(out);
        self.role.write(out);
        self.grant.write(out);
        write_text(self.id.as_deref(), out);
        self.names.write(out);
        self.lifetime.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (name, issuer) = (Persist::read(from)?, from.text("an issuer")?.into());
        let (roots, keys, audience) = (read_text(from)?, read_text(from)?, Persist::read(from)?);
        let (groups, address_claims, login_tag) = match from.byte("a login")? {
            GROUPS_FIRST => (Persist::read(from)?, Persist::read(from)?, from.byte("a login")?),
            tag => (Vec::new(), None, tag),
        };
        Ok(AdmissionRule {
            name,
            issuer,
            roots,
            keys,
            audience,
            groups,
            login: read_login(login_tag, from)?.map(|login| Login { address_claims, ..login }),
            claims: Persist::read(from)?,
            token_lifetime_max: Persist::read(from)?,
            role: Persist::read(from)?,
            grant: Persist::read(from)?,
            id: read_text(from)?,
            names: Persist::read(from)?,
            lifetime: Persist::read(from)?,
        })
    }
}

impl Persist for Condition {
    fn write(&self, out: &mut Writer) {
        self.claim.write(out);
        self.values.join(SEPARATOR).write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let claim = String::read(from)?;
        Ok(Condition { claim, values: from.text("a value")?.split(SEPARATOR).map(str::to_owned).collect() })
    }
}

impl AdmissionRule {
    /// Returns the hash by which a journal entry recognises the rule's content.
    pub fn content(&self) -> Sha256 {
        let mut out = Writer::default();
        self.write(&mut out);
        Sha256::of(&out.into_bytes())
    }
}

/// Separates the values of a condition. No value has a control character.
const SEPARATOR: &str = "\n";

/// The tags of a rule's login.
const NO_LOGIN: u8 = 0;

const LOGIN: u8 = 1;

const LOGIN_WITH_REDIRECTS: u8 = 2;

const LOGIN_WITH_ALL_USER_NAMES: u8 = 3;

/// The groups and the address claims follow, and then the login with its own tag.
const GROUPS_FIRST: u8 = 4;

/// An empty string encodes `None`.
fn write_text(text: Option<&str>, out: &mut Writer) {
    out.bytes(text.unwrap_or_default().as_bytes());
}

fn read_text(from: &mut Reader<'_>) -> Result<Option<String>, Malformed> {
    Ok(Some(String::read(from)?).filter(|text| !text.is_empty()))
}

fn write_login(login: Option<&Login>, out: &mut Writer) {
    let Some(Login { client_secret, scopes, redirects, has_all_user_names, .. }) = login else {
        return out.byte(NO_LOGIN);
    };
    let tag = match (has_all_user_names, redirects.is_empty()) {
        (true, _) => LOGIN_WITH_ALL_USER_NAMES,
        (false, false) => LOGIN_WITH_REDIRECTS,
        (false, true) => LOGIN,
    };
    out.byte(tag);
    client_secret.write(out);
    scopes.write(out);
    if tag != LOGIN {
        redirects.write(out);
    }
}

fn read_login(tag: u8, from: &mut Reader<'_>) -> Result<Option<Login>, Malformed> {
    match tag {
        NO_LOGIN => Ok(None),
        LOGIN | LOGIN_WITH_REDIRECTS | LOGIN_WITH_ALL_USER_NAMES => Ok(Some(Login {
            client_secret: Persist::read(from)?,
            scopes: Persist::read(from)?,
            redirects: if tag == LOGIN { Vec::new() } else { Persist::read(from)? },
            address_claims: None,
            has_all_user_names: tag == LOGIN_WITH_ALL_USER_NAMES,
        })),
        actual => Err(Malformed::UnknownTag { what: "login", actual }),
    }
}
