//! Applies the commands that register, deregister and delete task definitions. Revision numbers increase and are never reused.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Applier;
use crate::command::{Change, Rejection, Reply};
use crate::documents::{DefinitionSpec, Document, Tag};
use crate::ids::{ClusterName, DefinitionId, Family};
use crate::state::{DefinitionStatus, RegisteredDefinition, Service, ServiceStatus};
use crate::table::{FAMILY, RowKey, RowValue, Transaction, TransactionError};

/// The delay before retrying the purge of a deleted definition that was still in use.
const PURGE_AGAIN_MS: u64 = 60_000;

impl Applier<'_> {
    /// Records the owner of a new family. Of two clusters that claim a family concurrently, the second gets a conflict.
    pub(super) fn claim_family(
        &mut self,
        family: &Family,
        owner: Option<&ClusterName>,
    ) -> Result<(), TransactionError> {
        let key = RowKey::new(FAMILY, family.as_str());
        let Some(owner) = owner.filter(|it| self.state.table.owner(&key) != Some(*it)) else {
            return Ok(());
        };
        if self.state.definitions_of(family).next().is_some() {
            return Err(TransactionError::Conflict(key));
        }
        self.state.table.transact(&Transaction {
            expected: vec![(key.clone(), None)],
            puts: vec![(key, RowValue::owned_by(owner))],
            ..Transaction::default()
        })
    }

    pub(super) fn register_definition(
        &mut self,
        family: &Family,
        document: &Document,
        spec: &Arc<DefinitionSpec>,
        tags: &[Tag],
        registered_by: &str,
    ) -> Result<Reply, Rejection> {
        let (family, mut record) = self.state.family(family);
        record.last_revision += 1;
        record.active_count += 1;
        let id = DefinitionId {
            family: family.clone(),
            revision: record.last_revision,
        };
        self.state.put_family(family, record);
        self.state.put_definition(RegisteredDefinition {
            feature_cache: crate::documents::FeatureCache::default(),
            id: id.clone(),
            status: DefinitionStatus::Active,
            document: document.clone(),
            spec: Arc::clone(spec),
            tags: tags.to_vec(),
            registered_at: self.now,
            registered_by: registered_by.to_owned(),
            deregistered_at: None,
            delete_requested_at: None,
            purge_at: None,
        });
        self.touch(Change::Definition(id.clone()));
        Ok(Reply::Definition(id))
    }

    /// Marks a revision as INACTIVE. This is idempotent: a repeat keeps the original deregistration time.
    pub(super) fn deregister_definition(&mut self, id: &DefinitionId) -> Result<Reply, Rejection> {
        let definition = self
            .state
            .definition(id)
            .ok_or_else(|| Rejection::DefinitionNotFound(id.clone()))?;
        if definition.status == DefinitionStatus::Active {
            let mut definition = definition.clone();
            definition.status = DefinitionStatus::Inactive;
            definition.deregistered_at = Some(self.now);
            let mut record = self
                .state
                .families
                .get(&id.family)
                .copied()
                .expect("a revision's family is recorded with it");
            record.active_count -= 1;
            self.state.put_family(definition.id.family.clone(), record);
            self.state.put_definition(definition);
            self.touch(Change::Definition(id.clone()));
        }
        Ok(Reply::Definition(id.clone()))
    }

    /// Marks INACTIVE revisions for deletion. The reply also lists the revisions that were already marked.
    pub(super) fn delete_definitions(&mut self, ids: &[DefinitionId]) -> Reply {
        let mut done = Vec::new();
        for id in ids {
            let Some(definition) = self.state.definition(id) else {
                continue;
            };
            if definition.status == DefinitionStatus::Inactive {
                let mut definition = definition.clone();
                definition.status = DefinitionStatus::DeleteInProgress;
                definition.delete_requested_at = Some(self.now);
                definition.purge_at = Some(self.now);
                self.state.put_definition(definition);
                self.touch(Change::Definition(id.clone()));
            } else if definition.status == DefinitionStatus::Active {
                continue;
            }
            done.push(id.clone());
        }
        Reply::Definitions(done)
    }

    /// Removes the revisions that are due for deletion and unused. A single scan of tasks and services covers all due revisions.
    pub(super) fn purge_definitions(&mut self) -> Reply {
        let due: Vec<DefinitionId> = self.state.deletions_due(self.now).cloned().collect();
        if due.is_empty() {
            return Reply::Done;
        }
        let used = self.used_definitions();
        for id in due {
            if used.contains(&id) {
                let definition = self.state.definition(&id).cloned();
                if let Some(mut definition) = definition {
                    definition.purge_at = Some(self.now.plus_ms(PURGE_AGAIN_MS));
                    self.state.put_definition(definition);
                }
            } else {
                self.state.remove_definition(&id);
                self.touch(Change::Definition(id));
            }
        }
        Reply::Done
    }

    /// The definitions used by any retained task, even a stopped task, or by a service that is not INACTIVE.
    fn used_definitions(&self) -> BTreeSet<DefinitionId> {
        let tasks = self.state.tasks().map(|task| &task.definition);
        let waiting = self.state.waiting_tasks();
        let waiting = waiting.map(|task| &task.new.wish.definition);
        let of_service = |service: &'_ Service| {
            let listed = service.deployments.iter().map(|one| one.id);
            let others = service.completed.into_iter().chain(service.primary_set);
            listed.chain(others).collect::<Vec<_>>()
        };
        let live = self.state.services();
        let live = live.filter(|one| one.status != ServiceStatus::Inactive);
        let revisions = live.flat_map(of_service);
        let revisions = revisions.filter_map(|id| self.state.revision(id));
        let services = revisions.map(|revision| &revision.spec.definition);
        tasks.chain(waiting).chain(services).cloned().collect()
    }
}
