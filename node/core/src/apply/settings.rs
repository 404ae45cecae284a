//! Applies the commands that set and delete account settings.

use super::Applier;
use crate::command::Reply;

impl Applier<'_> {
    /// Sets an account setting. `None` deletes the setting, so that the account's default or ECS's default applies again.
    pub(super) fn put_setting(
        &mut self,
        principal: Option<&str>,
        name: &str,
        value: Option<&str>,
    ) -> Reply {
        let key = (principal.unwrap_or_default().to_owned(), name.to_owned());
        let reported = match value {
            Some(value) => {
                self.state.settings.insert(key, value.to_owned());
                Some(value.to_owned())
            }
            None => {
                let before = self.state.settings.get(&key).cloned();
                self.state.settings.remove(&key);
                before
            }
        };
        Reply::Setting {
            principal: principal.map(str::to_owned),
            name: name.to_owned(),
            value: reported,
        }
    }
}
