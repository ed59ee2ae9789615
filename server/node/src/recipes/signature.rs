//! Signatures of components in ed25519: they show which key holder approves a component.
//!
//! The state machine defines what is signed and checks signatures (`core/tree/src/types/trust.rs`),
//! again wherever a component is applied. A signature is a small file beside the component, and is
//! sent with its installation.
//!
//! Not here: which keys a node trusts (that is in its configuration). There is no expiry and no
//! revocation: a key is trusted as long as it is listed, and installed components stay.

use quorate_tree::trust::{self, SignatureError};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};

use crate::recipes::engine::Admitted;

/// First word of a signature file; another word means another version.
const FILE_MARK: &str = "quorate-signature-1";

const SIGNATURE_BYTES: usize = trust::SIGNED_BYTES - trust::KEY_BYTES;

/// A public key; 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PublicKey(trust::Key);

impl PublicKey {
    /// Returns the key's bytes.
    pub fn bytes(&self) -> trust::Key {
        self.0
    }
}

impl std::fmt::Display for PublicKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl std::fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "PublicKey({self})")
    }
}

/// Parses keys that are separated by commas, as in the configuration; empty text: none.
///
/// Errors: a sentence about the first invalid one.
pub fn keys(text: &str) -> Result<Vec<PublicKey>, String> {
    let texts = text.split(',').map(str::trim).filter(|text| !text.is_empty());
    let keys: Vec<PublicKey> = texts
        .map(|text| {
            bytes_of(text)
                .map(PublicKey)
                .ok_or_else(|| format!("{text:?} is no public key: 64 hex digits"))
        })
        .collect::<Result<_, _>>()?;
    match keys.len() {
        0..=trust::KEYS_MAX => Ok(keys),
        count => Err(format!("{count} keys, limit {}", trust::KEYS_MAX)),
    }
}

/// A signature and the key that made it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Signature {
    /// The key that made the signature.
    pub key: PublicKey,
    signature: [u8; SIGNATURE_BYTES],
}

impl Signature {
    /// Returns the encoding for the network: the key, then the signature.
    pub fn encode(&self) -> Vec<u8> {
        [&self.key.0[..], &self.signature].concat()
    }

    /// Returns the content of a signature file.
    pub fn to_text(&self) -> String {
        format!("{FILE_MARK} {} {}\n", self.key, hex::encode(self.signature))
    }

    /// Parses a signature file.
    ///
    /// Errors: the text is not a signature file.
    pub fn from_text(text: &str) -> Result<Self, String> {
        let parts: Vec<&str> = text.split_whitespace().collect();
        match parts[..] {
            [FILE_MARK, key, signature] => {
                let key = bytes_of(key);
                let signature = bytes_of(signature);
                let both = key
                    .zip(signature)
                    .ok_or("the signature is damaged; sign the component again")?;
                Ok(Self { key: PublicKey(both.0), signature: both.1 })
            }
            _ => Err(format!(
                "no signature: it does not begin with {FILE_MARK}; `quorate recipe sign` makes one"
            )),
        }
    }
}

/// Returns a new key pair: the private key as PEM, and the public one.
///
/// Errors: this machine has no randomness.
pub fn generate() -> Result<(String, PublicKey), String> {
    let pair = KeyPair::generate_for(&PKCS_ED25519).map_err(|error| error.to_string())?;
    Ok((pair.serialize_pem(), public_key(&pair)?))
}

fn public_key(pair: &KeyPair) -> Result<PublicKey, String> {
    let raw = pair.public_key_raw();
    raw.try_into()
        .map(PublicKey)
        .map_err(|_| "it is no ed25519 key; `quorate recipe keygen` makes one".to_owned())
}

/// Signs a component that a node would accept.
///
/// Errors: the PEM holds no ed25519 key.
pub fn sign(pem: &str, admitted: &Admitted) -> Result<Signature, String> {
    let pair =
        KeyPair::from_pem(pem).map_err(|error| format!("it holds no private key: {error}"))?;
    let key = public_key(&pair)?;
    let signature_bytes = pair.sign(&message(admitted)).map_err(|error| error.to_string())?;
    let signature =
        signature_bytes.try_into().map_err(|_| "the signature has another length".to_owned())?;
    Ok(Signature { key, signature })
}

/// Checks whether this node's configuration allows the installation of a component
/// ([`trust::check`]).
///
/// Errors: a sentence that says why not, with the next step.
pub fn check(trusted: &[PublicKey], admitted: &Admitted, signature: &[u8]) -> Result<(), String> {
    let name = &admitted.descriptor.name;
    let keys: Vec<trust::Key> = trusted.iter().map(|key| key.0).collect();
    trust::check(&keys, &message(admitted), signature).map_err(|why| match why {
        SignatureError::Unsigned => format!(
            "{name} is not signed, and this node accepts only components that are signed with a \
             key of recipes.trusted_keys; sign it with `quorate recipe sign`"
        ),
        SignatureError::Malformed(bytes) => {
            format!("a signature of {bytes} bytes, expected {}", trust::SIGNED_BYTES)
        }
        SignatureError::Wrong(key) => {
            format!(
                "the signature of key {} is not of this component ({name}); sign it again",
                PublicKey(key)
            )
        }
        SignatureError::UntrustedKey(key) => {
            format!(
                "{name} was signed with key {}, which is not in this node's recipes.trusted_keys",
                PublicKey(key)
            )
        }
    })
}

fn message(admitted: &Admitted) -> Vec<u8> {
    trust::message(&admitted.author, admitted.plugin, &admitted.descriptor)
}

/// Parses exactly `N` bytes from hex digits.
fn bytes_of<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(text, &mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_model::PluginId;
    use quorate_tree::recipe::Descriptor;

    use super::*;

    fn admitted(author: u8) -> Admitted {
        let descriptor =
            Descriptor { name: "it".into(), version: "1".into(), ..Descriptor::default() };
        Admitted {
            plugin: PluginId([1; 32]),
            author: [author; 32],
            component: Arc::from([0; 4]),
            descriptor,
        }
    }

    #[test]
    fn only_what_a_trusted_key_has_signed_is_taken() {
        let (pem, key) = generate().expect("a key");
        let (stranger, other) = generate().expect("a key");
        let good = sign(&pem, &admitted(1)).expect("signed");
        assert_eq!(good.key, key);

        let bytes = good.encode();
        for trusted in [&[][..], &[key], &[other, key]] {
            assert_eq!(check(trusted, &admitted(1), &bytes), Ok(()));
        }
        assert_eq!(check(&[], &admitted(1), &[]), Ok(()), "no signature is required");

        let why = |trusted: &[PublicKey], admitted: &Admitted, bytes: &[u8]| {
            check(trusted, admitted, bytes).expect_err("refused")
        };
        assert!(why(&[key], &admitted(1), &[]).contains("is not signed"));

        let of_stranger = sign(&stranger, &admitted(1)).expect("signed").encode();
        assert!(
            why(&[key], &admitted(1), &of_stranger)
                .contains("not in this node's recipes.trusted_keys")
        );
        assert!(why(&[key], &admitted(2), &bytes).contains("not of this component"));

        let mut changed = admitted(1);
        changed.descriptor.version = "2".into();
        assert!(why(&[key], &changed, &bytes).contains("not of this component"));
        let injected = Admitted { plugin: PluginId([2; 32]), ..admitted(1) };
        assert!(
            why(&[key], &injected, &bytes).contains("not of this component"),
            "other bytes under its signature"
        );

        for at in 0..bytes.len() {
            let mut broken = bytes.clone();
            broken[at] ^= 1;
            why(&[], &admitted(1), &broken);
        }
        assert!(why(&[], &admitted(1), &bytes[1..]).contains("95 bytes, expected 96"));
    }

    #[test]
    fn keys_and_signatures_are_texts_and_come_back() {
        let (pem, key) = generate().expect("a key");
        assert!(pem.contains("PRIVATE KEY"));
        assert_eq!(keys(&format!(" {key}, {key} ,")), Ok(vec![key, key]));
        assert_eq!(keys(""), Ok(Vec::new()));
        assert!(keys("abc").expect_err("too short").contains("64 hex digits"));
        assert!(keys(&"g".repeat(64)).is_err() && keys(&"é".repeat(32)).is_err());
        let signature = sign(&pem, &admitted(1)).expect("signed");
        assert_eq!(Signature::from_text(&signature.to_text()), Ok(signature));
        assert!(Signature::from_text("hello").expect_err("none").contains("quorate recipe sign"));
        assert!(Signature::from_text(&signature.to_text()[..90]).is_err());
        assert!(sign("hello", &admitted(1)).is_err());
    }
}
