//! Applies the commands that create, activate, deactivate and delete access keys.

use std::sync::Arc;

use super::Applier;
use crate::command::{
    AccessKeyDeletion, AccessKeyRejection, AccessKeyUpdate, NewAccessKey, Rejection, Reply,
};
use crate::state::{AccessKey, KeyStatus};

/// IAM's limit for a user.
const KEYS_OF_A_USER: usize = 2;

impl Applier<'_> {
    pub(super) fn create_access_key(&mut self, new: &NewAccessKey) -> Result<Reply, Rejection> {
        self.check_new(new)?;
        Ok(self.put_access_key(AccessKey {
            id: new.id.clone(),
            user: new.user.clone(),
            secret: new.secret.clone(),
            status: KeyStatus::Active,
            created_at: self.now,
            created_by: new.by.clone(),
            changed: None,
            is_limited: new.is_limited,
        }))
    }

    fn check_new(&self, new: &NewAccessKey) -> Result<(), AccessKeyRejection> {
        if new.is_first && self.state.access_keys().next().is_some() {
            return Err(AccessKeyRejection::NotFirst);
        }
        if self.state.access_key(&new.id).is_some() {
            return Err(AccessKeyRejection::Exists(new.id.clone()));
        }
        let of_user = self.state.access_keys().filter(|key| key.user == new.user);
        if of_user.count() >= KEYS_OF_A_USER {
            return Err(AccessKeyRejection::TooMany(new.user.clone()));
        }
        match self.state.key_file() {
            Some(known) if known != new.secret.with => Err(AccessKeyRejection::OtherKeyFile {
                known: known.to_owned(),
                other: new.secret.with.clone(),
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn update_access_key(
        &mut self,
        update: &AccessKeyUpdate,
    ) -> Result<Reply, Rejection> {
        let mut key = self.known_access_key(&update.id)?;
        if update.status == KeyStatus::Inactive && update.keeps_one {
            self.check_other_active_key(&key)?;
        }
        if key.status != update.status {
            key.status = update.status;
            key.changed = Some((self.now, update.by.clone()));
        }
        Ok(self.put_access_key(key))
    }

    pub(super) fn delete_access_key(
        &mut self,
        deletion: &AccessKeyDeletion,
    ) -> Result<Reply, Rejection> {
        let key = self.known_access_key(&deletion.id)?;
        if deletion.keeps_one {
            self.check_other_active_key(&key)?;
        }
        self.state.access_keys.remove(&key.id);
        Ok(Reply::AccessKey(Box::new(key)))
    }

    fn known_access_key(&self, id: &str) -> Result<AccessKey, AccessKeyRejection> {
        let key = self.state.access_key(id).cloned();
        key.ok_or_else(|| AccessKeyRejection::NotFound(id.to_owned()))
    }

    /// Another usable key must remain.
    fn check_other_active_key(&self, key: &AccessKey) -> Result<(), AccessKeyRejection> {
        let mut others = self.state.access_keys().filter(|one| one.id != key.id);
        if key.status == KeyStatus::Active && !others.any(|one| one.status == KeyStatus::Active) {
            return Err(AccessKeyRejection::Last(key.id.clone()));
        }
        Ok(())
    }

    fn put_access_key(&mut self, key: AccessKey) -> Reply {
        let row = Arc::new(key.clone());
        self.state.access_keys.insert(key.id.clone(), row);
        Reply::AccessKey(Box::new(key))
    }
}
