//! The roles of tasks: whether ECS may assume them, the credentials of the task role, and the secrets that the execution role may read.

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::policy::{Decision, Keys, Request, evaluate};
use quorate_aws::sigv4::TASK_PREFIX;
use quorate_aws::{arn, time};
use quorate_core::documents::definition::privileges::{Roles, role_key};
use quorate_core::state::Task;
use quorate_core::{ArnScope, Millis, State};
use quorate_services_base::access::{Need, Rights, add_environment, denial_text};
use quorate_services_base::context::Context;
use quorate_services_base::identity::presets::PASSED_AS_KEY;
use quorate_services_base::identity::rows::Entity;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::ownership::{add_users, home_cluster, team_author};
use quorate_services_base::records::Record;
use quorate_services_base::shared_rows::account_aliases::AccountAliases;
use serde_json::{Value, json};

use crate::security::SecuritySettings;
use crate::sts::Session;
use crate::{secrets, ssm, task_secrets};

const SERVICE_PRINCIPAL: &str = "ecs-tasks.amazonaws.com";
/// The lifetime of a task's credentials, as in ECS. It bounds how long they work while the control plane is unreachable.
const CREDENTIALS_MS: u64 = 6 * 3_600_000;
/// How far the clock of the node that issued credentials may have been ahead.
const CLOCK_SKEW_MS: u64 = 5 * 60_000;

/// The context for authorizing a task's roles.
#[derive(Clone, Copy)]
pub struct TaskRoles<'a> {
    /// The replicated state.
    pub state: &'a State,
    /// The region and account.
    pub arn_scope: &'a ArnScope,
    /// The time.
    pub now: Millis,
}

impl TaskRoles<'_> {
    /// Rejects a launch with a role that ECS cannot assume.
    pub fn check(&self, roles: &Roles) -> Result<(), Exception> {
        roles
            .all()
            .try_for_each(|reference| self.assume(reference).map(drop))
    }

    /// Whether a task's `taskRoleArn` names a role that exists.
    #[must_use]
    pub fn has_task_role(state: &State, task: &Task) -> bool {
        roles_of(state, task)
            .task
            .is_some_and(|role| state.table().get(&role_key(&role)).is_some())
    }

    /// A new session of a task's role, and that role.
    fn session(&self, task: &Task) -> Result<(Session, Record<Entity>), Exception> {
        let role = roles_of(self.state, task)
            .task
            .map(|reference| self.assume(&reference))
            .transpose()?
            .flatten();
        let role = role.ok_or_else(|| {
            Exception::client("The task has no task role, or its role does not exist.")
        })?;
        let begun_by = format!("{TASK_PREFIX}{}", task.id);
        let mut session = Session::new(
            self.arn_scope,
            (&role.data.name, &role.data.id),
            &task.id.to_string(),
            begun_by,
            self.now.plus_ms(CREDENTIALS_MS),
        );
        session.scope.role_id = Some(role.data.id.clone());
        session.scope.issued_at = Some(self.now);
        Ok((session, role))
    }

    /// The name of a task's role, if the task may still assume it.
    pub(crate) fn role_name(&self, task: &Task) -> Result<String, Exception> {
        Ok(self.session(task)?.1.data.name)
    }

    /// Whether the cluster could have issued this session to a task by now.
    pub(crate) fn may_have_issued(&self, shown: &Session) -> bool {
        let id = shown
            .begun_by
            .strip_prefix(TASK_PREFIX)
            .and_then(|id| id.parse().ok());
        let task = id
            .and_then(|id| self.state.task(&id))
            .filter(|task| task.created_at <= self.now);
        task.and_then(|task| self.session(task).ok())
            .is_some_and(|(due, _)| {
                (&shown.arn, &shown.user_id, &shown.scope.role_id)
                    == (&due.arn, &due.user_id, &due.scope.role_id)
                    && shown.expires_at <= due.expires_at.plus_ms(CLOCK_SKEW_MS)
            })
    }

    /// New credentials of a task's role, as the container credentials endpoint returns them. They end with the task.
    pub fn credentials(&self, keychain: &Keychain, task: &Task) -> Result<Value, Exception> {
        let (session, role) = self.session(task)?;
        let (token, secret) = session.seal(keychain);
        Ok(json!({
            "RoleArn": role.arn(self.arn_scope),
            "AccessKeyId": session.access_key_id,
            "SecretAccessKey": secret,
            "Token": token,
            "Expiration": time::timestamp(session.expires_at).strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
        }))
    }

    /// Rejects a secret that the task's execution role may not read. Without such a role, the launch was authorized for the secret instead.
    pub fn check_secrets<'r>(
        &self,
        task: &Task,
        references: impl IntoIterator<Item = &'r String>,
    ) -> Result<(), Exception> {
        let mut needs = Vec::new();
        let mut decryptions = Vec::new();
        for reference in references {
            needs.push(task_secrets::need(self.state, self.arn_scope, reference));
            if let Some(protected) = task_secrets::protected(self.state, self.arn_scope, reference)
            {
                protected.check_enabled(self.state, self.arn_scope)?;
                decryptions.extend(protected.need(self.state, self.arn_scope));
            }
        }
        let has_role = self.has_execution_role(task);
        for need in needs.iter().filter(|it| !it.is_absent) {
            // A parameter may have taken the name of the secret for which the launch was authorized.
            let created_at = secrets::rows::created_at(self.state, self.arn_scope, &need.resource);
            if let Some(at) = created_at
                .or_else(|| ssm::rows::created_at(self.state, self.arn_scope, &need.resource))
            {
                self.check_created_later(task, need, at, has_role)?;
            }
        }
        self.check_execution_role(task, needs.into_iter().chain(decryptions))
    }

    /// Whether a task's `executionRoleArn` names a role that exists.
    pub fn has_execution_role(&self, task: &Task) -> bool {
        let role = roles_of(self.state, task).execution;
        role.is_some_and(|it| self.state.table().get(&role_key(&it)).is_some())
    }

    /// Rejects a resource that was created after the task's launch was authorized, so that naming a resource early does not obtain
    /// it. The resource is accepted if it is the cluster's own, or if the team that wrote the revision may use it. `is_left_to_role`
    /// says that the execution role decides on a resource without an owner.
    pub fn check_created_later(
        &self,
        task: &Task,
        need: &Need,
        created_at: Millis,
        is_left_to_role: bool,
    ) -> Result<(), Exception> {
        let Some(definition) = self.state.definition(&task.definition) else {
            return Ok(());
        };
        let is_standalone = task.service.is_none() && task.hook_of.is_none();
        let authorized_at = if is_standalone {
            task.created_at
        } else {
            definition.registered_at
        };
        if created_at <= authorized_at
            || need
                .owner()
                .map_or(is_left_to_role, |it| it == task.cluster.as_str())
        {
            return Ok(());
        }
        let is_allowed =
            team_author(self.state, definition).map_or(need.owner().is_none(), |author| {
                self.check_rights(&Rights::of(self.state, self.arn_scope, &author), need)
                    .is_ok()
            });
        is_allowed.then_some(()).ok_or_else(|| {
            Exception::new(Kind::AccessDenied, format!(
                "{} was created after the task definition {}, and does not belong to the cluster {}. Deploy a new revision with a key that may use it.",
                need.resource, definition.id, task.cluster
            ))
        })
    }

    fn check_rights(&self, rights: &Rights, need: &Need) -> Result<(), String> {
        let mut keys = rights.keys.clone();
        add_environment(&mut keys, self.arn_scope, self.now);
        keys.add("aws:SecureTransport", "true");
        keys.add("aws:TokenIssueTime", time::timestamp(self.now).to_string());
        keys.extend(&need.keys);
        rights.check(need, &keys)
    }

    /// Rejects what the task's execution role may not do, if it has one.
    pub fn check_execution_role(
        &self,
        task: &Task,
        needs: impl Iterator<Item = Need>,
    ) -> Result<(), Exception> {
        let Some(role) = roles_of(self.state, task)
            .execution
            .map(|reference| self.assume(&reference))
            .transpose()?
            .flatten()
        else {
            return Ok(());
        };
        let rights = Rights::of(self.state, self.arn_scope, &role);
        for need in needs {
            let session = || {
                arn::global(
                    self.arn_scope,
                    "sts",
                    &format!("assumed-role/{}/{}", role.data.name, task.id),
                )
            };
            self.check_rights(&rights, &need).map_err(|why| {
                Exception::new(Kind::AccessDenied, denial_text(&session(), &need, &why))
            })?;
        }
        Ok(())
    }

    /// Finds a role and checks that ECS may assume it. Returns `None` if the role does not exist and the cluster does not require roles.
    fn assume(&self, reference: &str) -> Result<Option<Record<Entity>>, Exception> {
        let why = match Record::<Entity>::at(self.state, &role_key(reference)) {
            Some(role)
                if self.trusts(
                    &role,
                    SERVICE_PRINCIPAL,
                    &arn::regional(self.arn_scope, "ecs", "*"),
                ) =>
            {
                return Ok(Some(role));
            }
            None if !SecuritySettings::of(self.state).requires_roles => return Ok(None),
            Some(_) => format!("The role's trust policy does not allow {SERVICE_PRINCIPAL}."),
            None => "The role does not exist.".to_owned(),
        };
        Err(Exception::client(format!(
            "ECS was unable to assume the role '{reference}' that was provided for this task. {why}"
        )))
    }

    /// Whether a service may assume the role for its resource `source_arn`.
    pub fn trusts(&self, role: &Record<Entity>, principal: &str, source_arn: &str) -> bool {
        let mut keys = Keys::default();
        add_environment(&mut keys, self.arn_scope, self.now);
        keys.add("aws:SourceAccount", &self.arn_scope.account);
        let aliases = AccountAliases::of(self.state, self.arn_scope);
        for account in aliases.accounts() {
            keys.add("aws:SourceAccount", account);
        }
        keys.add("aws:SourceArn", source_arn);
        let request = Request {
            action: "sts:AssumeRole",
            resource: "*",
            keys: &keys,
            principals: &[principal, "*"],
        };
        role.trust_with(&aliases).is_some_and(|trust| {
            matches!(evaluate([("", &trust)], &request), Decision::Allowed(..))
        })
    }
}

/// `iam:PassRole` for a role that a definition or an override names, whether it exists or not.
pub fn pass_role(state: &State, arn_scope: &ArnScope, reference: &str) -> Need {
    pass_role_to(state, arn_scope, reference, SERVICE_PRINCIPAL)
}

/// The permission `iam:PassRole`, for a role that the service `principal` will assume.
pub fn pass_role_to(state: &State, arn_scope: &ArnScope, reference: &str, principal: &str) -> Need {
    let mut need = match Record::<Entity>::at(state, &role_key(reference)) {
        Some(role) => Need::new("iam:PassRole", role.arn(arn_scope)).tagged(Some(&role.tags)),
        None => Need::new(
            "iam:PassRole",
            arn::global(
                arn_scope,
                "iam",
                &format!(
                    "role/{}",
                    reference
                        .split_once(":role/")
                        .map_or(reference, |(_, place)| place)
                ),
            ),
        ),
    };
    need.keys.add("iam:PassedToService", principal);
    need = need.owned(state, &role_key(reference));
    // The wildcard stands for every role, and not for a new one.
    need.is_absent &= reference != "*";
    need
}

/// Rejects a role that does not exist, if the caller has a home cluster. Its tasks would get whichever role takes that name later.
pub fn check_roles_exist(cx: &Context<'_>, roles: &Roles) -> Result<(), Exception> {
    for role in roles.all() {
        if cx.state.table().get(&role_key(role)).is_none() && home_cluster(cx).is_some() {
            return Err(Exception::new(
                Kind::AccessDenied,
                format!(
                    "The role {role:.256} does not exist. Leave it out, or ask an administrator to create it."
                ),
            ));
        }
    }
    Ok(())
}

/// `iam:PassRole` for each role of a task.
pub fn pass_roles(cx: &Context<'_>, roles: &Roles) -> Vec<Need> {
    let pass = |role: &str, purpose: &str| {
        pass_role(cx.state, cx.arn_scope, role).with_key(PASSED_AS_KEY, purpose)
    };
    let task = roles.task.iter().map(|reference| {
        let mut need = pass(reference, "task");
        if let Some(role) = Record::<Entity>::at(cx.state, &role_key(reference)) {
            add_users(cx, &mut need, |it| {
                it.features()
                    .roles
                    .task
                    .as_ref()
                    .is_some_and(|named| role_key(named) == role.key)
            });
        }
        need
    });
    task.chain(roles.execution.iter().map(|it| pass(it, "execution")))
        .collect()
}

fn roles_of(state: &State, task: &Task) -> Roles {
    let of_definition = state
        .definition(&task.definition)
        .map(|definition| &definition.features().roles);
    of_definition
        .map(|roles| roles.overridden(&task.overrides.object()))
        .unwrap_or_default()
}

impl<'a> TaskRoles<'a> {
    pub fn of(cx: &Context<'a>) -> Self {
        Self {
            state: cx.state,
            arn_scope: cx.arn_scope,
            now: cx.now,
        }
    }
}
