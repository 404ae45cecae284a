//! Authorizes every launch of tasks, in one place. The check uses the resources that the handler has resolved, so it is the same
//! for every operation and schedule.

mod contents;
pub(crate) mod images;
mod sharing;
mod timed;

use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::Input;
use quorate_core::Command;
use quorate_core::command::{NewDeployment, Tagged};
use quorate_core::documents::definition::privileges::{Roles, role_key};
use quorate_core::documents::{NetworkMode, PauseHook, ServiceSpec};
use quorate_core::ids::{ClusterName, DefinitionId, ProviderName, ServiceKey};
use quorate_core::network::NetworkRequest;
use quorate_core::placement::Pool;
use quorate_core::state::{Instance, InstanceStatus, RegisteredDefinition};
use quorate_resources::reason::ErrorReason;
use quorate_resources::task_definition::FirelensConfiguration;
use quorate_services_base::access::{Author, Need, Subject, check, check_all, values_at};
use quorate_services_base::context::{Context, Intent};
use quorate_services_base::identity::rows::Entity;
use quorate_services_base::operation::Operation;
use quorate_services_base::ownership;
use quorate_services_base::records::{Record, object};
use quorate_services_identity::iam::task_roles::{check_roles_exist, pass_roles};
use quorate_services_volumes::volumes::policy::COMMAND_SETTINGS;
use quorate_services_volumes::volumes::users::Users;
use serde_json::{Map, Value, json};

type Members = Map<String, Value>;

/// A write whose launches are authorized. Only [`authorize`] constructs this type, and nodes execute no other writes.
pub struct Authorized(Intent);

impl Authorized {
    /// A write that an earlier attempt has carried out.
    #[must_use]
    pub fn already(outcome: quorate_services_base::context::Outcome) -> Self {
        Self(Intent::Already(outcome))
    }

    /// The intent to execute.
    #[must_use]
    pub fn into_intent(self) -> Intent {
        self.0
    }
}

/// Tasks that are to start, now or whenever their service needs them.
pub(crate) struct RequestedLaunch<'a> {
    definition: &'a RegisteredDefinition,
    overrides: Members,
    cluster: &'a ClusterName,
    is_fargate: bool,
}

/// Authorizes the launches of a write whose call is allowed, and gives what the write creates an owner. `input` gives the call's
/// input again.
pub fn authorize(
    cx: &Context<'_>,
    operation: &Operation,
    input: impl FnOnce() -> Result<Input, Exception>,
    mut intent: Intent,
) -> Result<Authorized, Exception> {
    check_launches(cx, operation, input, &intent)?;
    ownership::check_new_names(cx, &intent)?;
    ownership::stamp(cx, &mut intent);
    quorate_services_base::quotas::check_shares(cx.state, &intent)?;
    Ok(Authorized(intent))
}

fn check_run(
    cx: &Context<'_>,
    operation: &Operation,
    input: impl FnOnce() -> Result<Input, Exception>,
    ask: &quorate_core::run_request::RunTaskRequest,
) -> Result<(), Exception> {
    let launch = RequestedLaunch {
        is_fargate: is_fargate(&ask.launch_type, ask.strategy.iter().map(|it| &it.provider)),
        ..RequestedLaunch::new(
            definition(cx, &ask.definition)?,
            ask.overrides_document.object(),
            &ask.cluster,
        )
    };
    launch.check_new(cx, operation, input)?;
    // The creator of a schedule chose its security groups, and was authorized for them at that time.
    let is_scheduled = cx.caller.access_key_id.is_empty() && cx.caller.context.owner.is_none();
    let groups = sharing::groups_of(&ask.network);
    launch.check_surroundings(cx, groups.iter().filter(|_| !is_scheduled))
}

fn check_launches(
    cx: &Context<'_>,
    operation: &Operation,
    input: impl FnOnce() -> Result<Input, Exception>,
    intent: &Intent,
) -> Result<(), Exception> {
    let (key, deploy, spec) = match intent {
        Intent::Run { ask, .. } => return check_run(cx, operation, input, ask),
        Intent::Change(command) | Intent::ChangeSome { command, .. } => match command {
            Command::CreateService(new) => (&new.key, new.deploy.as_ref(), Some(&new.spec)),
            Command::UpdateService(new) => (&new.key, new.deploy.as_ref(), Some(&new.spec)),
            Command::CreateTaskSet(new) => (&new.service, Some(&new.deploy), None),
            Command::RegisterDefinition { .. } if ownership::home_cluster(cx).is_some() => {
                let input = input()?;
                check_roles_exist(cx, &Roles::default().overridden(input.object()))?;
                return timed::check(cx, operation, || Ok(input), command);
            }
            other => return timed::check(cx, operation, input, other),
        },
        Intent::HandOver(_) | Intent::Already(_) => return Ok(()),
    };
    if let Some(spec) = spec {
        check_hooks(cx, key, spec, deploy)?;
    }
    if let Some(NewDeployment {
        document,
        spec: revision,
        ..
    }) = deploy
    {
        let launch = RequestedLaunch {
            is_fargate: is_fargate(
                &revision.launch_type,
                revision.strategy.iter().map(|it| &it.provider),
            ),
            ..RequestedLaunch::new(
                definition(cx, &revision.definition)?,
                Map::new(),
                &key.cluster,
            )
        };
        // A revision that the service runs already was authorized when it was deployed, unless a hook runs another command in it.
        let updated = cx
            .state
            .service(key)
            .filter(|_| operation.name == "UpdateService");
        let is_running = updated
            .and_then(|it| it.primary())
            .is_some_and(|it| it.definition == revision.definition);
        let mut hooks = spec
            .iter()
            .flat_map(|spec| &spec.hooks)
            .filter_map(|hook| hook.runs.as_ref());
        if !is_running || hooks.any(|task| task.definition.is_none()) {
            launch.check_new(cx, operation, input)?;
        }
        let mut joins = sharing::joined_by(document, revision);
        joins.extend(
            sharing::groups_of(&NetworkRequest::of_revision(document))
                .iter()
                .cloned(),
        );
        launch.check_surroundings(cx, &joins)?;
    }
    Ok(())
}

/// Authorizes lifecycle hooks. A hook that this call sets is authorized for the caller. A hook that runs the revision being
/// deployed is authorized again at each deployment, for the principal that set it.
fn check_hooks(
    cx: &Context<'_>,
    key: &ServiceKey,
    spec: &ServiceSpec,
    deploy: Option<&NewDeployment>,
) -> Result<(), Exception> {
    let stored = cx.state.service(key);
    let deployed = deploy
        .map(|it| &it.spec.definition)
        .or_else(|| Some(&stored?.primary()?.definition));
    let is_stored = |hook: &PauseHook| {
        cx.operation == "UpdateService" && stored.is_some_and(|it| it.spec.hooks.contains(hook))
    };
    for (hook, task) in spec
        .hooks
        .iter()
        .filter_map(|hook| Some((hook, hook.runs.as_ref()?)))
    {
        // A stored hook may name a revision that has since been deleted.
        let is_unchanged = is_stored(hook) && (deploy.is_none() || task.definition.is_some());
        let Some(id) = task
            .definition
            .as_ref()
            .or(deployed)
            .filter(|_| !is_unchanged)
        else {
            continue;
        };
        let launch =
            RequestedLaunch::new(definition(cx, id)?, task.overrides.object(), &key.cluster);
        let decide = |cx: &Context<'_>| {
            launch.check_as_run_task(cx, &key.cluster)?;
            launch.check_files(cx)
        };
        if !is_stored(hook) {
            decide(cx)?;
            continue;
        }
        // The caller's image gets the hook's files.
        launch.check_files(cx)?;
        if let Some(author) = &task.author {
            let caller = Author::read(author).into_caller(cx);
            decide(&Context { caller: &caller, ..*cx }).map_err(|denial| {
                explained(&format!("A lifecycle hook would run {id} for whoever set it. Review the service's hooks, and set them again."), &denial)
            })?;
        }
    }
    Ok(())
}

fn explained(why: &str, denial: &Exception) -> Exception {
    Exception::new(Kind::AccessDenied, format!("{why} {}", denial.message()))
}

fn definition<'a>(
    cx: &Context<'a>,
    id: &DefinitionId,
) -> Result<&'a RegisteredDefinition, Exception> {
    cx.state.definition(id).ok_or_else(|| {
        Exception::client("TaskDefinition not found.").because(ErrorReason::DefinitionNotFound)
    })
}

fn is_fargate<'a>(
    launch_type: &str,
    mut providers: impl Iterator<Item = &'a ProviderName>,
) -> bool {
    launch_type == ProviderName::FARGATE || providers.any(ProviderName::is_reserved)
}

/// Adds the condition keys of host access to a call's own needs, and the need to pass each role.
pub(crate) fn add_privileges(
    cx: &Context<'_>,
    needs: &mut Vec<Need>,
    roles: &Roles,
    host_access: &[&str],
) {
    for need in needs.iter_mut() {
        for key in ["ecs:privileged", "quorate:HostAccess"] {
            need.keys.remove(key);
        }
        need.keys.add(
            "ecs:privileged",
            host_access.contains(&"privileged").to_string(),
        );
        for kind in host_access {
            need.keys.add("quorate:HostAccess", *kind);
        }
    }
    needs.extend(pass_roles(cx, roles));
}

fn runs_processes(instance: &Instance) -> bool {
    instance.status != InstanceStatus::Inactive
        && instance
            .attributes
            .get("quorate.runtime")
            .is_some_and(|runtime| runtime == "process")
}

impl<'a> RequestedLaunch<'a> {
    pub(crate) fn new(
        definition: &'a RegisteredDefinition,
        overrides: Members,
        cluster: &'a ClusterName,
    ) -> Self {
        Self {
            definition,
            overrides,
            cluster,
            is_fargate: false,
        }
    }

    /// Authorizes what the revision and the overrides request.
    fn check_new(
        &self,
        cx: &Context<'_>,
        operation: &Operation,
        input: impl FnOnce() -> Result<Input, Exception>,
    ) -> Result<(), Exception> {
        if !Subject::of(cx).is_unrestricted() {
            self.check_call(cx, operation, &input()?)?;
        }
        check_roles_exist(cx, &self.roles())?;
        self.check_uploads(cx)?;
        self.check_files(cx)
    }

    /// Authorizes the call's own action again, with this launch's condition keys, roles and secrets.
    fn check_call(
        &self,
        cx: &Context<'_>,
        operation: &Operation,
        input: &Input,
    ) -> Result<(), Exception> {
        let mut needs = vec![operation.needs(cx, input.object()).swap_remove(0)];
        self.add_needs(cx, &mut needs);
        check_all(cx, &needs, input.object())
    }

    /// Authorizes the machines that the tasks borrow, and the shared resources that they join; see [`sharing`].
    fn check_surroundings<'r>(
        &self,
        cx: &Context<'_>,
        joins: impl IntoIterator<Item = &'r String>,
    ) -> Result<(), Exception> {
        if Subject::of(cx).is_unrestricted() {
            return Ok(());
        }
        self.check_host(cx)?;
        joins
            .into_iter()
            .try_for_each(|resource| sharing::check(cx, self.cluster, resource))
    }

    /// Adds the revision's condition keys to a call's own needs, and the needs of its roles and secrets.
    pub(crate) fn add_needs(&self, cx: &Context<'_>, needs: &mut Vec<Need>) {
        self.add_needs_in(cx, needs, self.cluster);
    }

    fn add_needs_in(&self, cx: &Context<'_>, needs: &mut Vec<Need>, cluster: &ClusterName) {
        for need in needs.iter_mut() {
            need.keys.remove("ecs:task-definition");
            need.keys.add(
                "ecs:task-definition",
                cx.arn_scope.definition(&self.definition.id),
            );
        }
        let mut host_access = self.definition.features().host_access.clone();
        // Skipped for unrestricted callers: only policies use the result, and searching a large cluster is slow.
        if !Subject::of(cx).is_unrestricted() && cx.state.instances_in(cluster).any(runs_processes)
        {
            host_access.push("process-runtime");
        }
        add_privileges(cx, needs, &self.roles(), &host_access);
        needs.extend(self.secrets(cx));
        needs.extend(self.images(cx));
        needs.extend(self.foreign_family_and_logs(cx));
        needs.extend(self.backup_labels(cx, cluster));
    }

    /// A label that changes a volume's backup settings needs the rights that `ConfigureVolumeBackups` needs.
    fn backup_labels(&self, cx: &Context<'_>, cluster: &ClusterName) -> Vec<Need> {
        if self.definition.spec.sticky_volumes.is_empty() {
            return Vec::new();
        }
        let users = Users::of(cx.state, cluster);
        let declared = self.definition.spec.sticky_volumes.iter();
        let of_replicas = declared.flat_map(|it| cx.state.replica_volumes(cluster, it));
        let indexes = of_replicas
            .map(|it| quorate_resources::stateful::split_volume_name(&it).1)
            .chain([0]);
        let changed = Vec::from_iter(
            indexes.flat_map(|it| users.settings_changed_by(self.definition.of_replica(it))),
        );
        let actions = [
            ("quorate:ConfigureVolumeBackups", !changed.is_empty()),
            (
                "ecs:ExecuteCommand",
                changed
                    .iter()
                    .any(|key| COMMAND_SETTINGS.contains(&key.as_str())),
            ),
        ];
        actions
            .into_iter()
            .filter(|it| it.1)
            .map(|(action, _)| quorate_services_base::access::on_cluster(cx, action, cluster))
            .collect()
    }

    fn roles(&self) -> Roles {
        self.definition.features().roles.overridden(&self.overrides)
    }

    fn execution_role(&self, cx: &Context<'_>) -> Option<Record<Entity>> {
        Record::at(cx.state, &role_key(&self.roles().execution?))
    }

    fn run_task(&self, cx: &Context<'_>, cluster: &ClusterName) -> Need {
        let id = &self.definition.id;
        Need::new("ecs:RunTask", cx.arn_scope.definition(id))
            .tagged(cx.state.tags_of(&Tagged::Definition(id.clone())))
            .with_key("ecs:cluster", cx.arn_scope.cluster(cluster))
    }

    fn check_as_run_task(&self, cx: &Context<'_>, cluster: &ClusterName) -> Result<(), Exception> {
        check_roles_exist(cx, &self.roles())?;
        let mut needs = vec![self.run_task(cx, cluster)];
        self.add_needs_in(cx, &mut needs, cluster);
        let input =
            json!({"taskDefinition": self.definition.id.to_string(), "overrides": self.overrides});
        check_all(cx, &needs, &object(&input))
    }

    /// If a task borrows a machine of another cluster and could reach that cluster's resources, authorizes it as a launch in that cluster too.
    fn check_host(&self, cx: &Context<'_>) -> Result<(), Exception> {
        let (host, features) = (
            cx.state.fargate_host(self.cluster),
            self.definition.features(),
        );
        // Placement lends nothing to a definition that is not confined.
        if !self.is_fargate || host == *self.cluster || !features.is_confined {
            return Ok(());
        }
        let definition = self.definition.parsed();
        let has_file_system = definition.volumes.iter().any(|volume| {
            volume.efs_volume_configuration.is_some()
                || volume.s3files_volume_configuration.is_some()
        });
        let has_ports = definition
            .container_definitions
            .iter()
            .any(|container| !container.port_mappings.is_empty());
        let lent = || {
            let live = cx
                .state
                .instances_in(&host)
                .filter(|one| one.status != InstanceStatus::Inactive);
            live.filter(|one| Pool::fargate().has(one))
        };
        let reasons = [
            (
                self.definition.spec.network_mode != NetworkMode::Awsvpc,
                "its network mode is not awsvpc",
            ),
            (!features.host_access.is_empty(), "it has host access"),
            (has_file_system, "it mounts a file system of the machine"),
            (
                lent().any(runs_processes),
                "a machine there runs tasks as processes",
            ),
            (
                has_ports && lent().any(|one| one.network.is_none()),
                "a machine there has no task network, so its ports would be the host's",
            ),
        ];
        let Some((_, reason)) = reasons.iter().find(|(applies, _)| *applies) else {
            return Ok(());
        };
        self.check_as_run_task(cx, &host).map_err(|denial| {
            explained(
                &format!("The task would borrow a machine of the cluster {host}, and {reason}."),
                &denial,
            )
        })
    }

    /// Agents read files from S3 with their own key, so the execution role must allow each file. The caller needs the permission
    /// instead if there is no role, or if the role neither allows nor denies it, as is the case until Terraform has attached its
    /// policy.
    fn check_files(&self, cx: &Context<'_>) -> Result<(), Exception> {
        let mut files = values_at(&self.overrides, "containerOverrides.environmentFiles.value");
        for container in &self.definition.features().containers {
            let options = &container.options;
            files.extend(
                options
                    .environment_files
                    .iter()
                    .map(|file| file.value.clone()),
            );
            files.extend(
                options
                    .firelens_configuration
                    .as_ref()
                    .and_then(FirelensConfiguration::s3_file)
                    .map(str::to_owned),
            );
        }
        for file in files {
            // Parse the name as agents do. URL normalization removes `.` and `..`, so the agent would fetch a different object than the policy allowed.
            let object = file
                .split_once(":::")
                .map_or(file.as_str(), |(_, object)| object);
            if object
                .split(['/', '\\'])
                .any(|part| matches!(part, "." | ".."))
            {
                return Err(Exception::invalid_parameter(format!(
                    "The S3 object {file:.256} has '.' or '..' in its path."
                )));
            }
            let need = |is_allowed_by_default| Need {
                is_allowed_by_default,
                ..Need::new("s3:GetObject", format!("arn:aws:s3:::{object}"))
            };
            let Some(role) = self.execution_role(cx) else {
                check(cx, need(false))?;
                continue;
            };
            let caller = Author::of_role(cx, &role, "ecs-tasks").into_caller(cx);
            let of_role = Context {
                caller: &caller,
                ..*cx
            };
            check(&of_role, need(true))?;
            check(&of_role, need(false))
                .or_else(|denial| check(cx, need(false)).map_err(|_| denial))?;
        }
        Ok(())
    }
}
