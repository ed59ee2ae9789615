//! Signatures of components: ed25519, checked when a component enters the log and again when it is
//! applied.
//!
//! The signed message contains the hash of the component as its author provided it, the hash of the
//! bytes in the log, and the component's description of itself, so that a signature is valid for
//! exactly these. The check is a pure function of the message, the keys and the signature. A key is
//! trusted as long as it is listed; installed components stay when it is removed.
//!
//! Not here: private keys and files (the server has them), and the list of trusted keys
//! (`recipes/recipe_state.rs`).

use quorate_model::PluginId;
use ring::signature::{ED25519, UnparsedPublicKey};

use crate::types::recipe::Descriptor;

/// Prefix of the signed message, so that a signature made for another purpose is not valid here. A
/// new format of the message gets another number.
const DOMAIN: &[u8] = b"quorate component 2\0";

/// Bytes of a public key.
pub const KEY_BYTES: usize = 32;

/// Bytes of a signature as it is sent: the public key, then the signature itself.
pub const SIGNED_BYTES: usize = KEY_BYTES + 64;

/// Maximum number of trusted keys.
pub const KEYS_MAX: usize = 64;

/// A public key.
pub type Key = [u8; KEY_BYTES];

/// Returns the message that is signed for a component.
pub fn message(author: &[u8; 32], plugin: PluginId, descriptor: &Descriptor) -> Vec<u8> {
    let encoded = postcard::to_stdvec(descriptor).expect("writing into memory cannot fail");
    [DOMAIN, author, &plugin.0, &encoded].concat()
}

/// Why a component is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignatureError {
    /// It has no signature, but one is required.
    Unsigned,
    /// The signature has the wrong length, given here in bytes.
    Malformed(usize),
    /// The signature of this key doesn't match the component.
    Wrong(Key),
    /// The signature matches, but this key is not trusted.
    UntrustedKey(Key),
}

/// Checks whether a component may be installed. A signature that comes with it must be valid. If
/// there are trusted keys, a signature of one of them is required. `signed`: empty, or
/// [`SIGNED_BYTES`] long.
pub fn check(trusted: &[Key], message: &[u8], signed: &[u8]) -> Result<(), SignatureError> {
    if signed.is_empty() {
        return if trusted.is_empty() { Ok(()) } else { Err(SignatureError::Unsigned) };
    }
    let parts = signed.split_first_chunk().filter(|_| signed.len() == SIGNED_BYTES);
    let (key, signature): (&Key, &[u8]) = parts.ok_or(SignatureError::Malformed(signed.len()))?;
    if UnparsedPublicKey::new(&ED25519, key).verify(message, signature).is_err() {
        return Err(SignatureError::Wrong(*key));
    }
    if trusted.is_empty() || trusted.contains(key) {
        Ok(())
    } else {
        Err(SignatureError::UntrustedKey(*key))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_model::Code;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use sha2::{Digest as _, Sha256};

    use super::*;
    use crate::{
        Body, Command, FEATURE_LEVEL_SIGNED_RECIPES, Origin, OriginReply, RecipeCommand, Stamp,
        State, recipes::port::NoRecipes, state::snapshot, types::command::check_limits,
    };

    const COMPONENT: &[u8] = b"a component";

    fn pair(seed: u8) -> (Ed25519KeyPair, Key) {
        let pair = Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap();
        let key = pair.public_key().as_ref().try_into().unwrap();
        (pair, key)
    }

    fn apply(state: &mut State, command: RecipeCommand) -> Result<(), Code> {
        let command = Command {
            stamp: Stamp::default(),
            body: Body::Recipe { order: command, origin: Origin::default() },
        };
        check_limits(&command.body).expect("a node admits it");
        let command = Command::decode(&command.encode()).expect("what was encoded decodes");
        let applied = state.apply(state.last_zxid().next(), 1, &command, &NoRecipes);
        state.invariants().unwrap();
        let mut bytes = Vec::new();
        snapshot::write(state, b"", &mut bytes, &mut |_| ()).unwrap();
        let (read, _, _) = snapshot::read(&mut bytes.as_slice()).unwrap();
        assert_eq!((read.digest(), read.trusted_keys()), (state.digest(), state.trusted_keys()));
        match &applied.origins[0].1 {
            OriginReply::Done => Ok(()),
            OriginReply::Failed(failure) => Err(failure.code),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn what_no_trusted_key_has_signed_is_refused_in_apply() {
        let (good, key) = pair(1);
        let (stranger, _) = pair(2);
        let plugin = PluginId(Sha256::digest(COMPONENT).into());
        let author = [3; 32];
        let descriptor = Descriptor { name: "it".into(), ..Descriptor::default() };
        let signed = |pair: &Ed25519KeyPair, plugin| {
            let signature = pair.sign(&message(&author, plugin, &descriptor));
            Bytes::from([pair.public_key().as_ref(), signature.as_ref()].concat())
        };

        let piece = |signature: Bytes| {
            let descriptor = descriptor.clone();
            let offset = 0;
            let total = COMPONENT.len() as u64;
            let bytes = Bytes::from_static(COMPONENT);
            if signature.is_empty() {
                RecipeCommand::PutPlugin { plugin, author, descriptor, offset, total, bytes }
            } else {
                RecipeCommand::PutSigned {
                    signature,
                    plugin,
                    author,
                    descriptor,
                    offset,
                    total,
                    bytes,
                }
            }
        };

        let mut state = State::new();
        let trust = |keys: &[Key]| RecipeCommand::Trust { keys: keys.to_vec() };
        for early in [trust(&[key]), piece(signed(&good, plugin))] {
            assert_eq!(
                apply(&mut state, early),
                Err(Code::Unimplemented),
                "an older level does not know it"
            );
        }
        assert!(state.trusted_keys().is_empty() && !state.has_plugin(plugin));

        let body =
            Body::SetFeature { level: FEATURE_LEVEL_SIGNED_RECIPES, origin: Origin::default() };
        state.apply(
            state.last_zxid().next(),
            1,
            &Command { stamp: Stamp::default(), body },
            &NoRecipes,
        );

        let before = state.digest();
        assert_eq!(apply(&mut state, RecipeCommand::Trust { keys: vec![key, key] }), Ok(()));
        assert_eq!(state.trusted_keys(), [key]);
        assert_ne!(state.digest(), before);

        // As a node would log them if it skipped its own check.
        let elsewhere = signed(&good, PluginId([9; 32]));
        for forged in [Bytes::new(), signed(&stranger, plugin), elsewhere] {
            assert_eq!(apply(&mut state, piece(forged)), Err(Code::PluginRefused));
            assert!(!state.has_plugin(plugin));
        }
        assert_eq!(apply(&mut state, piece(signed(&good, plugin))), Ok(()));
        assert!(state.has_plugin(plugin));

        // Without trusted keys no signature is required, but an invalid one is still refused.
        assert_eq!(apply(&mut state, RecipeCommand::RemovePlugin { plugin }), Ok(()));
        assert_eq!(apply(&mut state, RecipeCommand::Trust { keys: Vec::new() }), Ok(()));
        assert_eq!(
            apply(&mut state, piece(signed(&good, PluginId([9; 32])))),
            Err(Code::PluginRefused)
        );
        assert_eq!(apply(&mut state, piece(Bytes::new())), Ok(()));
    }

    #[test]
    fn commands_about_signatures_keep_their_limits() {
        let body = |command| Body::Recipe { order: command, origin: Origin::default() };
        let keys = |count: usize| RecipeCommand::Trust { keys: vec![[1; 32]; count] };
        assert_eq!(check_limits(&body(keys(KEYS_MAX))), Ok(()));
        assert!(check_limits(&body(keys(KEYS_MAX + 1))).unwrap_err().contains("limit 64"));
        let command = RecipeCommand::PutSigned {
            signature: Bytes::from_static(b"short"),
            plugin: PluginId([0; 32]),
            author: [0; 32],
            descriptor: Descriptor::default(),
            offset: 0,
            total: 0,
            bytes: Bytes::new(),
        };
        assert!(check_limits(&body(command)).unwrap_err().contains("5 bytes, expected 96"));
    }

    /// Source: RFC 8032, 7.1, test 2.
    #[test]
    fn a_known_signature_is_good_and_every_flipped_bit_is_not() {
        let bytes = |text: &str| hex::decode(text).unwrap();
        let key = bytes("3d4017c3e843895a92b70aa74d1b7ebc9c982ccf2ec4968cc0cd55f12af4660c");
        let signature = bytes(
            "92a009a9f0d4cab8720e820b5f642540a2b27b5416503f8fb3762223ebdb69da085ac1e43e15996e458f3613d0f11d8c387b2eaeb4302aeeb00d291612bb0c00",
        );
        let signed = [key.clone(), signature].concat();
        let key: Key = key.try_into().unwrap();
        let message = [0x72];

        for trusted in [&[][..], &[key], &[[0; 32], key]] {
            assert_eq!(check(trusted, &message, &signed), Ok(()));
        }
        assert_eq!(check(&[[0; 32]], &message, &signed), Err(SignatureError::UntrustedKey(key)));
        assert_eq!(check(&[key], &[0x73], &signed), Err(SignatureError::Wrong(key)));
        assert_eq!(
            (check(&[], &message, &[]), check(&[key], &message, &[])),
            (Ok(()), Err(SignatureError::Unsigned))
        );

        for bit in 0..8 * signed.len() {
            let mut flipped = signed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                matches!(check(&[], &message, &flipped), Err(SignatureError::Wrong(_))),
                "bit {bit}"
            );
        }

        for length in [1, 95, 97] {
            let other: Vec<u8> = signed.iter().copied().cycle().take(length).collect();
            assert_eq!(check(&[key], &message, &other), Err(SignatureError::Malformed(length)));
        }
    }

    #[test]
    fn what_is_signed_is_frozen() {
        let descriptor =
            Descriptor { name: "n".into(), version: "v".into(), ..Descriptor::default() };
        let signed = message(&[7; 32], PluginId([8; 32]), &descriptor);
        let domain = hex::encode(DOMAIN);
        assert_eq!(
            hex::encode(signed),
            format!("{domain}{}{}016e01760000000000", "07".repeat(32), "08".repeat(32))
        );
    }
}
