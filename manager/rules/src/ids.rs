//! The source of new ids. Rules take it as an argument, so that they need no random numbers of
//! their own.

/// The source of new ids. The simulation injects a seeded one.
pub trait IdSource: Send + Sync + 'static {
    /// Returns 128 random bits.
    fn bits(&self) -> u128;

    /// Generates the secret half of a join token: 128 bits as 25 base-36 digits.
    fn secret(&self) -> shoal_model::cluster::Redacted<String> {
        shoal_transport::JoinToken::secret_from_bits(self.bits())
    }

    /// A new unlock key.
    fn unlock_key(&self) -> shoal_model::cluster::UnlockKey {
        let halves = [self.bits().to_le_bytes(), self.bits().to_le_bytes()];
        shoal_model::cluster::Redacted(std::array::from_fn(|at| halves[at / 16][at % 16]))
    }
}
