//! Account settings.

use super::State;

impl State {
    /// The setting of a principal (ARN), or the account's default without one; `None` if it was never set.
    #[must_use]
    pub fn setting(&self, principal: Option<&str>, name: &str) -> Option<&str> {
        let key = (principal.unwrap_or_default().to_owned(), name.to_owned());
        self.settings.get(&key).map(String::as_str)
    }

    /// How many settings are stored, of all principals.
    #[must_use]
    pub fn settings_count(&self) -> usize {
        self.settings.len()
    }
}
