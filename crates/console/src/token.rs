//! Form tokens, which protect against cross-site request forgery and identify repeated submissions.
//!
//! A token is a random id and a timestamp, signed together with the action and the visitor. Issuing one
//! stores nothing, so rendering pages cannot exhaust memory.

use platform::RngSource;
use protocol::signature::{Credentials, HttpProof};
use rand::Rng;

/// The form field that holds the token.
pub const FIELD: &str = "token";
/// A form must be submitted within this time.
const LIFETIME_MS: u64 = 12 * 3_600_000;

/// Returns 128 random bits in hex. A generator has only 64 bits of seed, so each half gets its own.
pub fn random_id(rng: &dyn RngSource) -> String {
    let half = |name| rng.rng(name).random::<u64>();
    format!("{:016x}{:016x}", half("console id, high"), half("console id, low"))
}

/// Issues and verifies tokens. They are valid for this process only.
pub struct Signer {
    secret: String,
}

/// A verified token.
#[derive(Debug, PartialEq, Eq)]
pub struct Token {
    pub id: String,
    pub issued_ms: u64,
}

impl Signer {
    pub fn new(rng: &dyn RngSource) -> Self {
        Self { secret: random_id(rng) }
    }

    /// Signs `id` for one action and one user, who is empty without access control.
    pub fn issue(&self, id: &str, action: &str, user: &str, now_ms: u64) -> String {
        HttpProof::new(&Credentials::new(id, &self.secret), action, &format!("{id}/{user}"), now_ms)
            .to_string()
    }

    /// Returns `None` if the token is forged or expired, or was issued for another action or user.
    pub fn verify(&self, text: &str, action: &str, user: &str, now_ms: u64) -> Option<Token> {
        let proof = HttpProof::read(text)?;
        let is_valid = proof.is_of(action, &format!("{}/{user}", proof.access_key), &self.secret)
            && !proof.access_key.contains('/')
            && now_ms.abs_diff(proof.signed_ms) <= LIFETIME_MS;
        is_valid.then_some(Token { id: proof.access_key, issued_ms: proof.signed_ms })
    }
}

#[cfg(test)]
mod tests {
    use platform::SeededRng;

    use super::*;

    #[test]
    fn a_token_is_bound_to_its_id_action_user_time_and_process() {
        let signer = Signer::new(&SeededRng(1));
        let token = signer.issue("id1", "drain", "ann", 5);
        assert_eq!(signer.verify(&token, "drain", "ann", 9), Some(Token { id: "id1".into(), issued_ms: 5 }));
        assert_eq!(signer.verify(&token.replace(":id1", ":id2"), "drain", "ann", 9), None);
        assert_eq!(signer.verify(&token, "transfer", "ann", 9), None);
        assert_eq!(signer.verify(&token, "drain", "bob", 9), None);
        assert_eq!(signer.verify(&token, "drain", "ann", LIFETIME_MS + 6), None);
        assert_eq!(Signer::new(&SeededRng(2)).verify(&token, "drain", "ann", 9), None);
    }
}
