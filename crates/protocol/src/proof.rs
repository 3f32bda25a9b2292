//! Authentication of broker registrations with a shared secret. A Trireme extension.
//!
//! ```text
//! broker                                   name server
//!   request                            ->
//!                                      <-  rejected, with a challenge for this connection
//!   request, HMAC(challenge, request)  ->
//! ```
//! The HMAC-SHA256 (RFC 2104) covers the challenge and the whole request, so a captured MAC cannot be reused
//! on another connection or for another request.

use data_encoding::HEXLOWER_PERMISSIVE;
use hmac::{Hmac, Mac};
use sha2::Sha256;

use crate::Command;

/// Response field: the challenge for this connection.
pub const CHALLENGE: &str = "triremeChallenge";
/// Request field: the MAC, in hex.
pub const PROOF: &str = "triremeProof";

/// The secret shared by name servers and brokers. `Debug` does not print it.
#[derive(Clone, PartialEq, Eq)]
pub struct RegisterSecret(String);

impl RegisterSecret {
    /// Wraps a secret.
    pub fn new(secret: impl Into<String>) -> Self {
        Self(secret.into())
    }

    /// Adds the MAC for `challenge` to `request`.
    #[must_use]
    pub fn prove(&self, mut request: Command, challenge: &str) -> Command {
        request.ext.remove(PROOF);
        let proof = HEXLOWER_PERMISSIVE.encode(&self.mac(&request, challenge).finalize().into_bytes());
        request.with(PROOF, proof)
    }

    /// Whether `request` carries a valid MAC for `challenge`.
    pub fn is_proved(&self, request: &Command, challenge: &str) -> bool {
        let Some(proof) = request.ext.get(PROOF).and_then(unhex) else { return false };
        self.mac(request, challenge).verify_slice(&proof).is_ok()
    }

    /// Derives a challenge from `number` that only holders of the secret can predict.
    pub fn challenge(&self, number: u64) -> String {
        let mut mac = self.keyed();
        mac.update(&number.to_be_bytes());
        HEXLOWER_PERMISSIVE.encode(&mac.finalize().into_bytes())
    }

    fn keyed(&self) -> Hmac<Sha256> {
        Hmac::<Sha256>::new_from_slice(self.0.as_bytes()).expect("HMAC takes a key of any length")
    }

    /// Each part is length-prefixed, so that different requests never hash the same bytes.
    fn mac(&self, request: &Command, challenge: &str) -> Hmac<Sha256> {
        let mut fields: Vec<_> = request.ext.iter().filter(|(name, _)| *name != PROOF).collect();
        fields.sort_unstable();
        let mut mac = self.keyed();
        let mut put = |bytes: &[u8]| {
            mac.update(&(bytes.len() as u64).to_be_bytes());
            mac.update(bytes);
        };
        put(challenge.as_bytes());
        put(&request.code.to_be_bytes());
        put(&(fields.len() as u64).to_be_bytes());
        for (name, value) in fields {
            put(name.as_bytes());
            put(value.as_bytes());
        }
        put(&request.body);
        mac
    }
}

impl std::fmt::Debug for RegisterSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("RegisterSecret")
    }
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mac_is_bound_to_its_request_challenge_and_secret() {
        let (secret, other) =
            (RegisterSecret::new("three banks of oars"), RegisterSecret::new("two banks of oars"));
        let request =
            || Command::request(103).with("brokerName", "a").with("brokerId", 0).with_body("topics");
        let signed = secret.prove(request(), "c1");
        assert!(secret.is_proved(&signed, "c1"));
        assert!(secret.is_proved(&secret.prove(signed.clone(), "c1"), "c1"), "proved once more");
        assert!(!secret.is_proved(&signed, "c2") && !other.is_proved(&signed, "c1"));
        assert!(!secret.is_proved(&request(), "c1"));
        let changed: [fn(&mut Command); 5] = [
            |command| command.code = 104,
            |command| command.ext.insert("brokerId", "1"),
            |command| command.ext.insert("more", ""),
            |command| command.body = "topicz".into(),
            |command| command.ext.insert(PROOF, "zz"),
        ];
        for (number, change) in changed.into_iter().enumerate() {
            let mut command = signed.clone();
            change(&mut command);
            assert!(!secret.is_proved(&command, "c1"), "change {number}");
        }
        assert_ne!(secret.challenge(1), secret.challenge(2));
        assert_eq!(format!("{secret:?}"), "RegisterSecret");
    }
}
