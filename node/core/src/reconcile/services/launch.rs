//! Places a deployment's tasks, and emits a service event if no instance can run them.

use std::iter;

use super::plan::Plan;
use super::view::{Member, ServiceView};
use super::{messages, provisioning};
use crate::State;
use crate::command::{NewTask, ServiceStart, TaskDemand};
use crate::documents::{
    Document, Launch, Overrides, Propagation, ServiceSpec, StrategyItem, Tag, Tags,
};
use crate::ids::{DeploymentId, InstanceId, ProviderName, TaskId};
use crate::mint::IdGenerator;
use crate::network::{NetworkRequest, SUBNET_ATTRIBUTE};
use crate::placement::{
    Constraint, Facts, ImagePlatforms, Need, Order, Placement, Pool, Problem, ProviderPlacement,
    ProviderRequest, Refusal, Refused, RuleError, Rules, Strategy, find, place, place_on, share,
};
use crate::state::{
    Deployment, Instance, Membership, RegisteredDefinition, Replica, Revision, Service, Topic,
};

/// The delay before a failed placement is retried, unless an instance joins earlier.
const PLACE_AGAIN_MS: u64 = 15_000;

/// Everything needed to place and build the tasks of one deployment.
pub(super) struct TaskTemplate<'a> {
    deployment: &'a Deployment,
    pub(super) definition: &'a RegisteredDefinition,
    revision: &'a Revision,
    launch: Launch,
    need: Need,
    pub(super) rules: Rules,
    group: String,
    started_by: String,
    overrides: Document,
    tags: Tags,
    replica: Option<Replica>,
}

impl<'a> TaskTemplate<'a> {
    /// Returns `None` and emits an event if the placement rules cannot be parsed. Also returns `None` if the definition or
    /// revision is missing, which `apply` prevents.
    pub(super) fn of(
        service_view: &ServiceView<'a>,
        plan: &mut Plan,
        deployment: &'a Deployment,
    ) -> Option<Self> {
        let definition = service_view.state.definition(&deployment.definition)?;
        let rules = rules(service_view.service, definition);
        let rules = rules
            .map_err(|why| unreadable(service_view, plan, &why))
            .ok()?;
        let launch = definition.launch(&Overrides::default());
        let revision = service_view.state.revision(deployment.id)?;
        let is_fargate =
            revision.spec.launch_type == ProviderName::FARGATE && revision.spec.strategy.is_empty();
        let mut need = Need::of(
            service_view.state,
            &service_view.service.key.cluster,
            definition.of_replica(service_view.replica.unwrap_or(0)),
            &Overrides::default(),
            &NetworkRequest::of_revision(&revision.document),
        );
        let replica = service_view
            .replica
            .filter(|_| definition.spec.stateful.is_some());
        if let Some(index) = replica {
            need.other_replicas = service_view
                .state
                .other_replicas(service_view.service, index);
        }
        need.data_home = service_view
            .state
            .data_home_of_service(service_view.service, definition);
        if !revision.image_digests.is_empty() {
            need.platforms = ImagePlatforms::of_deployment(service_view.state, deployment.id);
        }
        if needs_task_network(service_view.state, revision) {
            need.attributes.push(SUBNET_ATTRIBUTE.to_owned());
        }
        Some(Self {
            deployment,
            definition,
            revision,
            need,
            launch,
            rules: if is_fargate {
                rules.within(Pool::fargate())
            } else {
                rules
            },
            group: service_view.service.group(),
            started_by: deployment.id.to_string(),
            overrides: Document::default(),
            tags: task_tags(service_view.service, definition),
            replica: replica.map(|index| Replica {
                index,
                count: service_view.service.replica_count(),
            }),
        })
    }

    pub(super) fn problem<'p>(
        &'p self,
        service_view: &ServiceView<'p>,
        count: usize,
    ) -> Problem<'p> {
        Problem {
            state: service_view.state,
            cluster: &service_view.service.key.cluster,
            need: &self.need,
            group: &self.group,
            rules: &self.rules,
            seed: seed(service_view.service, self.deployment),
            count,
        }
    }

    fn order<'o>(&'o self, service_view: &ServiceView<'o>) -> Order<'o> {
        Order {
            cluster: &service_view.service.key.cluster,
            definition: self.definition,
            launch: &self.launch,
            overrides: &self.overrides,
            group: &self.group,
            started_by: &self.started_by,
            tags: &self.tags,
            launch_type: &self.revision.spec.launch_type,
            provider: None,
            enable_execute_command: service_view.service.spec.enable_execute_command,
        }
    }

    fn demand(&self, service_view: &ServiceView<'_>, provider: &ProviderName) -> TaskDemand {
        TaskDemand {
            definition: self.definition.id.clone(),
            provider: provider.clone(),
            group: self.group.clone(),
            overrides: self.overrides.clone(),
            constraints: service_view.service.spec.constraints.clone(),
            strategies: service_view.service.spec.strategies.clone(),
            // The service places its waiting tasks itself, by their revision.
            network: NetworkRequest::default(),
            is_by_launch_type: false,
        }
    }

    fn start(&self, task: NewTask) -> ServiceStart {
        ServiceStart {
            deployment: self.deployment.id,
            task: NewTask {
                replica: self.replica,
                ..task
            },
        }
    }

    /// The number of staying tasks on each capacity provider.
    fn have(&self, service_view: &ServiceView<'_>) -> Vec<usize> {
        let has = |item: &StrategyItem| {
            let staying = service_view.staying().map(|one| one.task.provider.as_ref());
            staying.filter(|of| *of == Some(&item.provider)).count()
        };
        self.revision.spec.strategy.iter().map(has).collect()
    }

    /// The capacity provider of the instance that holds the replica's volumes. The strategy's weights cannot move the replica.
    fn provider_of_holder(&self, service_view: &ServiceView<'_>) -> Option<&'a ProviderName> {
        let state = service_view.state;
        let holder = state.replica_holder(service_view.service, self.replica?.index)?;
        let mut providers = self.revision.spec.strategy.iter().map(|it| &it.provider);
        providers.find(|it| Pool::of(state, it).is_some_and(|pool| pool.has(holder)))
    }

    /// The capacity provider that gets the next task, if one does.
    pub(super) fn next_provider(&self, service_view: &ServiceView<'_>) -> Option<&'a ProviderName> {
        let strategy = &self.revision.spec.strategy;
        if let Some(provider) = self.provider_of_holder(service_view) {
            return Some(provider);
        }
        let gets = share(strategy, &self.have(service_view), 1);
        let mut parts = strategy.iter().zip(gets);
        let next = parts.find(|(_, count)| *count > 0);
        next.map(|(item, _)| &item.provider)
    }

    /// Places up to `count` tasks, but no more than `most`. With a capacity provider strategy, the distribution accounts for each
    /// provider's staying tasks. The result includes the reasons for unplaced tasks.
    fn place(
        &self,
        service_view: &ServiceView<'_>,
        (count, most): (usize, usize),
        mint: &mut IdGenerator,
    ) -> ProviderPlacement {
        let (problem, order) = (self.problem(service_view, count), self.order(service_view));
        let strategy = &self.revision.spec.strategy;
        let fixed = self.provider_of_holder(service_view);
        if strategy.is_empty() || fixed.is_some() {
            let order = fixed.map_or(order, |provider| order.with(provider));
            let count = count.min(most);
            let plan = place(&Problem { count, ..problem });
            let tasks = plan.placed.iter().map(|one| order.task(one, mint));
            return ProviderPlacement {
                tasks: tasks.collect(),
                refused: plan.refused,
                short: Vec::new(),
            };
        }
        let have = self.have(service_view);
        let provider_request = ProviderRequest {
            problem,
            order,
            strategy,
            have: &have,
            most,
        };
        provider_request.place(mint)
    }
}

/// Whether a revision's tasks get traffic from proxies, which reach only instances of the task network once it is encrypted.
fn needs_task_network(state: &State, revision: &Revision) -> bool {
    !revision.spec.balancing.is_empty()
        && state.encrypts_network()
        && !state.instances().all(Instance::is_on_loopback)
}

/// Returns a function that says, as a sentence, why an instance cannot run a deployment although its constraints allow that.
pub(super) fn obstacle(
    state: &State,
    id: DeploymentId,
) -> impl Fn(&Instance) -> Option<String> + use<> {
    let images = ImagePlatforms::of_deployment(state, id);
    let needs_network = state
        .revision(id)
        .is_some_and(|it| needs_task_network(state, it));
    let paths = state.revision(id).and_then(|it| {
        Some(state.path_needs(&it.service.cluster, state.definition(&it.spec.definition)?))
    });
    move |instance| {
        if let Some(path) = paths.iter().flatten().find(|it| !it.is_met_by(instance)) {
            return Some(path.to_string());
        }
        let image = images.iter().find(|it| !it.runs_on(instance));
        let is_outside = needs_network && instance.attribute(SUBNET_ATTRIBUTE).is_none();
        image.map(ToString::to_string).or_else(|| {
            is_outside.then(|| {
                "The instance is not on the encrypted task network, which load balancers use."
                    .to_owned()
            })
        })
    }
}

/// Combines the service's and the definition's constraints with the service's strategies.
fn rules(service: &Service, definition: &RegisteredDefinition) -> Result<Rules, RuleError> {
    let spec = &service.spec;
    let mut rules = Rules::read(&definition.spec, &spec.constraints, &[])?;
    rules.strategies = strategies(spec)?;
    Ok(rules)
}

/// The service's placement strategies, or ECS's default if it has none.
pub(super) fn strategies(spec: &ServiceSpec) -> Result<Vec<Strategy>, RuleError> {
    if spec.strategies.is_empty() {
        return Ok(Strategy::of_services());
    }
    let strategies = spec.strategies.iter();
    let strategies = strategies.map(|one| Strategy::parse(&one.kind, &one.field));
    strategies.collect()
}

/// The seed for random choices: different at each step, and reproducible for a later explanation.
pub(super) fn seed(service: &Service, deployment: &Deployment) -> u64 {
    deployment.id.0.wrapping_add(service.steps)
}

/// The tags of the service's tasks: propagated ones, then those that ECS manages.
fn task_tags(service: &Service, definition: &RegisteredDefinition) -> Tags {
    let mut tags = match service.spec.propagates {
        Propagation::None => Tags::new(),
        Propagation::Service => service.tags.clone(),
        Propagation::TaskDefinition => definition.tags.clone(),
    };
    if service.spec.managed_tags {
        let managed = |key: &str, value: &str| Tag {
            key: key.to_owned(),
            value: value.to_owned(),
        };
        tags.push(managed("aws:ecs:clusterName", service.key.cluster.as_str()));
        tags.push(managed("aws:ecs:serviceName", service.key.name.as_str()));
    }
    tags
}

/// The approximate size limit of a step. A proposal can hold three times as much.
const STEP_BYTES: usize = 256 << 10;

/// How many tasks of the deployment fit in one step. Each task carries its own copy of its tags and containers.
pub(super) fn step_max(service_view: &ServiceView<'_>, deployment: &Deployment) -> usize {
    let definition = service_view.state.definition(&deployment.definition);
    let tags = definition.map(|one| task_tags(service_view.service, one));
    let containers = definition.into_iter().flat_map(|one| &one.spec.containers);
    let ranges = definition
        .into_iter()
        .flat_map(|one| &one.features().containers);
    let range_bytes: usize = ranges.map(|one| 150 * one.range_ports.len()).sum();
    let containers = containers.map(|one| 300 + one.image.len() + 150 * one.ports.len());
    let tags = tags
        .iter()
        .flatten()
        .map(|tag| 20 + tag.key.len() + tag.value.len());
    let task_bytes = 700 + range_bytes + containers.sum::<usize>() + tags.sum::<usize>();
    (STEP_BYTES / task_bytes).max(1)
}

/// Places up to `count` tasks, but no more than `most`, on any instances. Returns how many were placed.
pub(super) fn place_anywhere(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
    (count, most): (usize, usize),
    mint: &mut IdGenerator,
) -> usize {
    let Some(template) = TaskTemplate::of(service_view, plan, deployment) else {
        return 0;
    };
    let mut shared = template.place(service_view, (count, most), mint);
    provisioning::claim(service_view, deployment.id, &mut shared.tasks);
    let placed = shared.tasks.len();
    let tasks = shared.tasks.into_iter();
    plan.start.extend(tasks.map(|task| template.start(task)));
    plan.unplaced.short = Some(shared.short);
    if placed < count.min(most) {
        no_room(service_view, plan, &shared.refused);
    }
    placed
}

/// Creates waiting tasks for the providers' shortfalls in `short`, up to `room` tasks in total.
pub(super) fn wait(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
    (short, room): (&[(ProviderName, usize)], usize),
    mint: &mut IdGenerator,
) {
    let all = short
        .iter()
        .flat_map(|(name, count)| iter::repeat_n(name, *count));
    let all: Vec<&ProviderName> = all.take(room).collect();
    if all.is_empty() {
        return;
    }
    let Some(template) = TaskTemplate::of(service_view, plan, deployment) else {
        return;
    };
    let most = step_max(service_view, deployment).saturating_sub(plan.start.len());
    plan.has_more |= all.len() > most;
    let order = template.order(service_view);
    let waits = all.into_iter().take(most).map(|provider| {
        let mut new = order
            .with(provider)
            .waiting(template.demand(service_view, provider), mint);
        new.service = Some(Membership {
            name: service_view.service.key.name.clone(),
            deployment: deployment.id,
        });
        new
    });
    plan.wait.extend(waits);
}

/// Places one task on each of `instances` where it fits, up to `most` tasks. Returns how many were placed.
pub(super) fn place_each(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
    (instances, most): (&[InstanceId], usize),
    mint: &mut IdGenerator,
) -> usize {
    let Some(template) = TaskTemplate::of(service_view, plan, deployment) else {
        return 0;
    };
    let problem = template.problem(service_view, 1);
    let (before, mut refused) = (plan.start.len(), Vec::new());
    for id in instances {
        if plan.start.len() - before == most {
            break;
        }
        let Some(instance) = service_view.state.instance(id) else {
            continue;
        };
        match place_on(&problem, instance) {
            Ok(placed) => {
                let task = template.order(service_view).task(&placed, mint);
                plan.start.push(template.start(task));
            }
            Err(why) => refused.push(Refused { instance: *id, why }),
        }
    }
    if !refused.is_empty() {
        no_room(service_view, plan, &refused);
    }
    plan.start.len() - before
}

/// Finds the first candidate for which placement chooses a better instance when the task is removed from its group. Returns the
/// candidate and the placement. The task keeps its reservations, because it is stopped last. It also keeps its capacity provider.
pub(super) fn place_better<'m, 's>(
    service_view: &ServiceView<'s>,
    plan: &mut Plan,
    deployment: &Deployment,
    candidates: Vec<&'m Member<'s>>,
    is_better: impl Fn(&Member<'_>, &Instance) -> bool,
) -> Option<(&'m Member<'s>, Placement)> {
    let template = TaskTemplate::of(service_view, plan, deployment)?;
    candidates.into_iter().find_map(|member| {
        let fork = service_view.state.without(member.task.id);
        let provider = member.task.provider.as_ref();
        let pool = provider.and_then(|provider| Pool::of(service_view.state, provider));
        let within = pool.map(|pool| template.rules.within(pool));
        let mut problem = template.problem(service_view, 1);
        problem.state = &fork;
        problem.rules = within.as_ref().unwrap_or(&template.rules);
        let placed = find(&problem).pop()?;
        let instance = service_view.state.instance(&placed.instance)?;
        is_better(member, instance).then_some((member, placed))
    })
}

/// Starts a replacement for `member` at the given placement, with the same capacity provider.
pub(super) fn start_at(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
    (member, placed): (&Member<'_>, &Placement),
    mint: &mut IdGenerator,
) -> Option<TaskId> {
    let template = TaskTemplate::of(service_view, plan, deployment)?;
    let order = template.order(service_view);
    let provider = member.task.provider.as_ref();
    let order = provider.map_or(order, |provider| order.with(provider));
    let start = template.start(order.task(placed, mint));
    let id = start.task.id;
    plan.start.push(start);
    Some(id)
}

/// Returns a predicate for the instances that have the deployment's required attributes and satisfy its constraints, ignoring
/// `distinctInstance`. Fails if the rules cannot be parsed.
pub(super) fn is_eligible<'a>(
    state: &'a State,
    service: &Service,
    deployment: &Deployment,
) -> Result<impl Fn(&Instance) -> bool + use<'a>, RuleError> {
    let definition = state.definition(&deployment.definition);
    let wanted = definition.map(|one| rules(service, one).map(|rules| (one, rules)));
    let wanted = wanted.transpose()?;

    Ok(move |instance: &Instance| {
        let Some((definition, rules)) = &wanted else {
            return false;
        };
        let facts = Facts {
            state,
            instance,
            planned: None,
        };
        let holds = |constraint: &Constraint| match constraint {
            Constraint::DistinctInstance => true,
            Constraint::MemberOf(expression) => expression.holds(&facts),
            Constraint::Capacity(pool) => pool.has(instance),
        };
        let mut required = definition.required_attributes();
        required.all(|name| instance.attribute(name).is_some())
            && rules.constraints.iter().all(holds)
    })
}

/// Reports once that no task can be placed, because the placement rules cannot be parsed.
pub(super) fn unreadable(service_view: &ServiceView<'_>, plan: &mut Plan, why: &RuleError) {
    plan.is_unplaceable = true;
    plan.emit_about(
        service_view,
        Topic::Placement,
        messages::unreadable(service_view, why),
    );
}

fn no_room(service_view: &ServiceView<'_>, plan: &mut Plan, refused: &[Refused]) {
    plan.wants_room = true;
    plan.look_at(Some(service_view.now.plus_ms(PLACE_AGAIN_MS)));
    let message = messages::not_placed(service_view, refused);
    plan.emit_about(service_view, Topic::Placement, message);
}

/// Ranks a refusal by how many filters the instance passed. The highest rank is reported as the closest match.
pub(super) fn closeness(why: &Refusal) -> u8 {
    match why {
        Refusal::Capacity(_)
        | Refusal::Volume(..)
        | Refusal::LocalData(_)
        | Refusal::OtherReplica(_)
        | Refusal::NotActive => 0,
        Refusal::AgentDisconnected | Refusal::RuntimeDown => 1,
        Refusal::Overcommitted => 2,
        Refusal::Platform(_)
        | Refusal::Path(_)
        | Refusal::Attribute(_)
        | Refusal::Network(_)
        | Refusal::OldCopy(_)
        | Refusal::VolumeBlocked(_) => 3,
        Refusal::Cpu => 4,
        Refusal::Memory => 5,
        Refusal::Gpu | Refusal::Addresses(_) => 6,
        Refusal::Ports(_) | Refusal::PortTaken(_) => 7,
        Refusal::MemberOf(_) | Refusal::DistinctInstance => 8,
    }
}
