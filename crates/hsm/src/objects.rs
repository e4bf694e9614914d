//! The keys in one token: finds, generates, imports and destroys them, and signs.

use std::collections::BTreeMap;

use certus_pki::{Certificate, Diagnostic, KeyType, PublicKey, Sha256, error_code};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, AttributeType, ObjectClass, ObjectHandle};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::{Slot, TokenInfo};

use crate::error::failed;
use crate::templates::{Templates, adapting, names_in};
use crate::{KeyUri, TRIAL_MESSAGE, encoding, pin, unusable};

/// The most keys that an error lists.
const NAMED_MAX: usize = 10;

/// A logged-in session.
pub(crate) struct Token {
    pub(crate) slot: Slot,
    session: Session,
    info: TokenInfo,
    /// The keys that have signed, by the hash of the public key.
    handles: BTreeMap<Sha256, Handle>,
}

#[derive(Clone, Copy)]
struct Handle {
    object: ObjectHandle,
    /// `CKA_ALWAYS_AUTHENTICATE`, as in the signature slot of a smart card.
    needs_login: bool,
    /// True if the token computes the digest. Not every token can, and some limit the size of the message.
    hashes: bool,
}

impl Token {
    pub(crate) fn new(slot: Slot, session: Session, info: TokenInfo) -> Token {
        Token { slot, session, info, handles: BTreeMap::new() }
    }

    pub(crate) fn has_signed(&self) -> bool {
        !self.handles.is_empty()
    }

    /// Signs `message`, and returns the signature in the form of X.509.
    pub(crate) fn sign(
        &mut self,
        uri: &KeyUri,
        public: &PublicKey,
        message: &[u8],
    ) -> Result<Vec<u8>, Diagnostic> {
        let (handle, signature) = match self.handles.get(&public.hash()) {
            Some(handle) => (*handle, self.sign_by(*handle, uri, public.key_type(), message)?),
            None => self.sign_first(uri, public.key_type(), message)?,
        };
        // Each time: a device can fail silently, or give the handle of a deleted key to another one.
        if !encoding::is_valid(public, message, &signature) {
            return Err(Diagnostic::new(
                error_code::KEY_MISMATCH,
                "the signatures of the key in the PKCS#11 token do not match the certificate",
            )
            .fact("expected", public.hash().short())
            .hint("use the PKCS#11 token that had the key when the certificate was made"));
        }
        self.handles.insert(public.hash(), handle);
        Ok(signature)
    }

    /// Signs with a key that has not signed yet. Also returns the way in which it does.
    fn sign_first(
        &self,
        uri: &KeyUri,
        key_type: KeyType,
        message: &[u8],
    ) -> Result<(Handle, Vec<u8>), Diagnostic> {
        let sign_by = |handle| Ok((handle, self.sign_by(handle, uri, key_type, message)?));
        let first = self.handle(uri)?;
        // For example, a TPM signs a digest with RSA only if the key may also decrypt.
        sign_by(first).or_else(|why: Diagnostic| match why.code {
            error_code::HARDWARE_PIN => Err(why),
            _ => sign_by(Handle { hashes: !first.hashes, ..first }).map_err(|_| why),
        })
    }

    fn handle(&self, uri: &KeyUri) -> Result<Handle, Diagnostic> {
        let object = self.require(uri)?;
        let needs_login = self
            .attributes(object, &[AttributeType::AlwaysAuthenticate])
            .contains(&Attribute::AlwaysAuthenticate(true));
        // Such a key signs in parts, which the standard provides only for mechanisms that hash.
        Ok(Handle { object, needs_login, hashes: needs_login })
    }

    fn sign_by(
        &self,
        handle: Handle,
        uri: &KeyUri,
        key_type: KeyType,
        message: &[u8],
    ) -> Result<Vec<u8>, Diagnostic> {
        let session = &self.session;
        let is_rsa = matches!(key_type, KeyType::Rsa(_));
        let mechanism = match (key_type, handle.hashes) {
            (KeyType::Rsa(_), false) => Mechanism::RsaPkcs,
            (KeyType::Rsa(_), true) => Mechanism::Sha256RsaPkcs,
            (_, false) => Mechanism::Ecdsa,
            (KeyType::P384, true) => Mechanism::EcdsaSha384,
            (_, true) => Mechanism::EcdsaSha256,
        };
        let digest = (!handle.hashes).then(|| encoding::digest_for(key_type, message)).transpose()?;
        let input = digest.as_deref().unwrap_or(message);
        let raw = if handle.needs_login {
            // The login must follow `C_SignInit`, which cryptoki offers alone only for a signature in parts.
            session.sign_init(&mechanism, handle.object).map_err(failed)?;
            pin::log_in(session, UserType::ContextSpecific, &self.info, uri)?;
            session.sign_update(input).and_then(|()| session.sign_final())
        } else {
            session.sign(&mechanism, handle.object, input)
        };
        let raw = raw.map_err(failed)?;
        if is_rsa { Ok(raw) } else { encoding::ecdsa_signature(&raw) }
    }

    /// Returns the public half of the key: from the private object, from its own, or from a certificate.
    pub(crate) fn public_key(&self, uri: &KeyUri) -> Result<PublicKey, Diagnostic> {
        let private = self.require(uri)?;
        if let Some(key) = self.key_in(private) {
            return Ok(key);
        }
        let of_certificate = |object| match &self.attributes(object, &[AttributeType::Value])[..] {
            [Attribute::Value(der)] => Some(Certificate::from_der(der).ok()?.public_key),
            _ => None,
        };
        let mut keys = Vec::from_iter(
            self.companions(private, ObjectClass::PUBLIC_KEY).into_iter().filter_map(|one| self.key_in(one)),
        );
        keys.extend(
            self.companions(private, ObjectClass::CERTIFICATE).into_iter().filter_map(of_certificate),
        );
        keys.dedup();
        if keys.len() > 1 {
            // Keys without an id cannot be told apart by their attributes.
            let mut types = Vec::from_iter(keys.iter().map(PublicKey::key_type));
            types.sort_by_key(ToString::to_string);
            types.dedup();
            let signed = Vec::from_iter(
                types.into_iter().filter_map(|one| self.sign_first(uri, one, TRIAL_MESSAGE).ok()),
            );
            keys.retain(|key| {
                signed.iter().any(|(_, signature)| encoding::is_valid(key, TRIAL_MESSAGE, signature))
            });
        }
        keys.pop().ok_or_else(|| {
            unusable("the PKCS#11 token has no public key of a supported type for this key").hint(
                "use P-256, P-384 or RSA of at least 2048 bits, and store the public key with the same id",
            )
        })
    }

    fn key_in(&self, object: ObjectHandle) -> Option<PublicKey> {
        use AttributeType::{EcParams, EcPoint, Modulus, PublicExponent};
        [[EcParams, EcPoint], [Modulus, PublicExponent]]
            .iter()
            .find_map(|wanted| encoding::public_key(&self.attributes(object, wanted)))
    }

    /// Generates a key that can never be read, and returns its public half.
    pub(crate) fn generate(&self, uri: &KeyUri, key_type: KeyType) -> Result<PublicKey, Diagnostic> {
        let Templates { private, public } =
            Templates::to_generate(uri, key_type, self.info.manufacturer_id())?;
        let mechanism = if let KeyType::Rsa(_) = key_type {
            Mechanism::RsaPkcsKeyPairGen
        } else {
            Mechanism::EccKeyPairGen
        };
        let pair = adapting(&public, |public| self.session.generate_key_pair(&mechanism, public, &private))
            .map_err(failed)?;
        self.public_key(uri).inspect_err(|_| self.discard(&[pair.0, pair.1]))
    }

    /// Returns the keys that were [made ahead](KeyUri::is_made_ahead_for) for `place`, in the order of their labels.
    pub(crate) fn made_ahead(&self, place: &KeyUri) -> Result<Vec<(KeyUri, PublicKey)>, Diagnostic> {
        let all = self.session.find_objects(&[Attribute::Class(ObjectClass::PRIVATE_KEY)]).map_err(failed)?;
        let mut uris = Vec::from_iter(
            all.into_iter().map(|key| self.names_of(key)).map(|(label, id)| place.of_key(&label, &id)),
        );
        uris.retain(|uri| uri.is_made_ahead_for(place));
        uris.sort_by_key(|uri| (uri.get("object").map(|label| (label.len(), label.to_vec())), uri.clone()));
        Ok(uris
            .into_iter()
            .filter_map(|uri| self.public_key(&uri).ok().map(|public| (uri, public)))
            .collect())
    }

    /// Stores a PKCS#8 key so that it cannot be read again, and returns its public half as the token has it.
    pub(crate) fn import(
        &self,
        uri: &KeyUri,
        document: &[u8],
        key: &PublicKey,
    ) -> Result<PublicKey, Diagnostic> {
        let Templates { mut private, mut public } = Templates::of(uri, self.info.manufacturer_id())?;
        encoding::add_material(document, key, &mut private, &mut public)?;
        let created = self.session.create_object(&private);
        encoding::erase(private);
        let mut made = vec![created.map_err(failed)?];
        match adapting(&public, |public| self.session.create_object(public)) {
            Ok(public) => made.push(public),
            // A YubiHSM derives the public object, and refuses another.
            Err(_) if self.public_key(uri).is_ok() => {}
            Err(error) => {
                self.discard(&made);
                return Err(failed(error));
            }
        }
        self.public_key(uri).inspect_err(|_| self.discard(&made))
    }

    /// Destroys new objects by their handles, because their URI may never find them. For example, SoftHSM can lose a
    /// new key's label and id if another process lists the keys at that moment.
    fn discard(&self, objects: &[ObjectHandle]) {
        for object in objects {
            let _ = self.session.destroy_object(*object);
        }
    }

    /// Destroys the key with its public object, unless another key has taken its name.
    pub(crate) fn destroy(&mut self, uri: &KeyUri, public: &PublicKey) -> Result<(), Diagnostic> {
        self.handles.remove(&public.hash());
        let Some(private) = self.find(uri)? else { return Ok(()) };
        if self.public_key(uri)? != *public {
            return Ok(());
        }
        let mut halves = self.companions(private, ObjectClass::PUBLIC_KEY);
        halves.retain(|half| self.key_in(*half).as_ref() == Some(public));
        self.session.destroy_object(private).map_err(failed)?;
        // Some devices have one object for both halves.
        self.discard(&halves);
        Ok(())
    }

    /// Returns the private key of `uri`, if there is one.
    pub(crate) fn find(&self, uri: &KeyUri) -> Result<Option<ObjectHandle>, Diagnostic> {
        match (self.find_exactly(uri)?, uri.as_of_opensc()) {
            (None, Some(meant)) => self.find_exactly(&meant),
            (found, _) => Ok(found),
        }
    }

    fn find_exactly(&self, uri: &KeyUri) -> Result<Option<ObjectHandle>, Diagnostic> {
        let mut wanted = names_in(uri)?;
        wanted.push(Attribute::Class(ObjectClass::PRIVATE_KEY));
        match &self.session.find_objects(&wanted).map_err(failed)?[..] {
            [] => Ok(None),
            [only] => Ok(Some(*only)),
            all => Err(unusable(format!("{} keys in the PKCS#11 token match the URI", all.len()))
                .fact("keys", self.list(all))
                .hint("add `id` to the URI")),
        }
    }

    pub(crate) fn require(&self, uri: &KeyUri) -> Result<ObjectHandle, Diagnostic> {
        self.find(uri)?.ok_or_else(|| {
            let all =
                self.session.find_objects(&[Attribute::Class(ObjectClass::PRIVATE_KEY)]).unwrap_or_default();
            unusable("the PKCS#11 token has no such key")
                .fact("keys", self.list(&all))
                .hint("check `token` and `object` in the URI")
        })
    }

    /// Returns the objects of a class that may belong to a private key: those with its id and label, or else with its id.
    fn companions(&self, private: ObjectHandle, class: ObjectClass) -> Vec<ObjectHandle> {
        let find = |names: &[AttributeType]| {
            let mut wanted = self.attributes(private, names);
            wanted.push(Attribute::Class(class));
            self.session.find_objects(&wanted).ok().filter(|found| !found.is_empty())
        };
        find(&[AttributeType::Id, AttributeType::Label])
            .or_else(|| find(&[AttributeType::Id]))
            .unwrap_or_default()
    }

    fn list(&self, keys: &[ObjectHandle]) -> String {
        let name = |key: &ObjectHandle| {
            let (label, id) = self.names_of(*key);
            let id: String = id.iter().map(|byte| percent_encoding::percent_encode_byte(*byte)).collect();
            format!("object={};id={id}", String::from_utf8_lossy(&label))
        };
        if keys.is_empty() {
            "none".to_owned()
        } else {
            let more = (keys.len() > NAMED_MAX).then(|| format!("and {} more", keys.len() - NAMED_MAX));
            keys.iter().take(NAMED_MAX).map(name).chain(more).collect::<Vec<_>>().join(", ")
        }
    }

    /// Returns the label and the id of an object. Either may be empty.
    fn names_of(&self, object: ObjectHandle) -> (Vec<u8>, Vec<u8>) {
        let value = |wanted| match self.attributes(object, &[wanted]).pop() {
            Some(Attribute::Label(value) | Attribute::Id(value)) => value,
            _ => Vec::new(),
        };
        (value(AttributeType::Label), value(AttributeType::Id))
    }

    /// Returns those of the attributes that the object has.
    fn attributes(&self, object: ObjectHandle, wanted: &[AttributeType]) -> Vec<Attribute> {
        self.session.get_attributes(object, wanted).unwrap_or_default()
    }
}
