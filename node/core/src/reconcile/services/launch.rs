//! Places a deployment's tasks: their requirements, their instances, and the service event if there is none.

use std::iter;

use super::plan::Plan;
use super::view::{Member, ServiceView};
use super::{messages, provisioning};
use crate::command::{NewTask, ServiceStart, TaskDemand};
use crate::documents::{
    Document, Launch, Overrides, Propagation, ServiceSpec, StrategyItem, Tag, Tags,
};
use crate::ids::{InstanceId, ProviderName, TaskId};
use crate::mint::IdGenerator;
use crate::network::NetworkRequest;
use crate::placement::{
    Constraint, Facts, Need, Order, Placement, Pool, Problem, ProviderRequest, Refusal, Refused,
    RuleError, Rules, Shared, Strategy, find, place, place_on, share,
};
use crate::state::{Deployment, Instance, Membership, Revision, Service, TaskDefinition, Topic};

/// When placement found no room, it is tried again after this long, unless an instance comes before.
const PLACE_AGAIN_MS: u64 = 15_000;

/// The kind of task that a deployment starts.
pub(super) struct Kind<'a> {
    deployment: &'a Deployment,
    pub(super) definition: &'a TaskDefinition,
    revision: &'a Revision,
    launch: Launch,
    need: Need,
    pub(super) rules: Rules,
    group: String,
    started_by: String,
    overrides: Document,
    tags: Tags,
}

impl<'a> Kind<'a> {
    /// `None` if its definition or revision is gone, which `apply` does not let happen, or if its rules cannot be read, which is said.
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
        Some(Self {
            deployment,
            definition,
            revision,
            need: Need::of(
                service_view.state,
                &service_view.service.key.cluster,
                definition,
                &Overrides::default(),
                &NetworkRequest::of_revision(&revision.document),
            ),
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

    fn wish(&self, service_view: &ServiceView<'_>, provider: &ProviderName) -> TaskDemand {
        TaskDemand {
            definition: self.definition.id.clone(),
            provider: provider.clone(),
            group: self.group.clone(),
            overrides: self.overrides.clone(),
            constraints: service_view.service.spec.constraints.clone(),
            strategies: service_view.service.spec.strategies.clone(),
            // The service places its waiting tasks itself, by their revision.
            network: NetworkRequest::default(),
        }
    }

    fn start(&self, task: NewTask) -> ServiceStart {
        ServiceStart {
            deployment: self.deployment.id,
            task,
        }
    }

    /// How many of the tasks that are wanted each capacity provider has.
    fn have(&self, service_view: &ServiceView<'_>) -> Vec<usize> {
        let has = |item: &StrategyItem| {
            let staying = service_view.staying().map(|one| one.task.provider.as_ref());
            staying.filter(|of| *of == Some(&item.provider)).count()
        };
        self.revision.spec.strategy.iter().map(has).collect()
    }

    /// The capacity provider that gets the next task, if one does.
    pub(super) fn next_provider(&self, service_view: &ServiceView<'_>) -> Option<&'a ProviderName> {
        let strategy = &self.revision.spec.strategy;
        let gets = share(strategy, &self.have(service_view), 1);
        let mut parts = strategy.iter().zip(gets);
        let next = parts.find(|(_, count)| *count > 0);
        next.map(|(item, _)| &item.provider)
    }

    /// Places tasks wherever placement says, or shares them out among capacity providers, each counting what it has of those that
    /// are wanted; and why there was no room for more.
    fn place(
        &self,
        service_view: &ServiceView<'_>,
        (count, most): (usize, usize),
        mint: &mut IdGenerator,
    ) -> Shared {
        let (problem, order) = (self.problem(service_view, count), self.order(service_view));
        let strategy = &self.revision.spec.strategy;
        if strategy.is_empty() {
            let count = count.min(most);
            let plan = place(&Problem { count, ..problem });
            let tasks = plan.placed.iter().map(|one| order.task(one, mint));
            return Shared {
                tasks: tasks.collect(),
                refused: plan.refused,
                short: Vec::new(),
            };
        }
        let have = self.have(service_view);
        let tender = ProviderRequest {
            problem,
            order,
            strategy,
            have: &have,
            most,
        };
        tender.place(mint)
    }
}

/// The constraints of the service and of the definition; the strategies of the service, or ECS's where it names none.
fn rules(service: &Service, definition: &TaskDefinition) -> Result<Rules, RuleError> {
    let spec = &service.spec;
    let mut rules = Rules::read(&definition.spec, &spec.constraints, &[])?;
    rules.strategies = strategies(spec)?;
    Ok(rules)
}

/// The strategies of the service, or ECS's where it names none.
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
fn task_tags(service: &Service, definition: &TaskDefinition) -> Tags {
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

/// About how large a step may be; a proposal takes three times as much.
const STEP_BYTES: usize = 256 << 10;

/// How many tasks of the deployment one step may start: their tags and containers all travel with each.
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

/// Places up to `count` tasks wherever placement says, and no more than `most`; how many found a place.
pub(super) fn place_anywhere(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
    (count, most): (usize, usize),
    mint: &mut IdGenerator,
) -> usize {
    let Some(kind) = Kind::of(service_view, plan, deployment) else {
        return 0;
    };
    let mut shared = kind.place(service_view, (count, most), mint);
    provisioning::claim(service_view, deployment.id, &mut shared.tasks);
    let placed = shared.tasks.len();
    let tasks = shared.tasks.into_iter();
    plan.start.extend(tasks.map(|task| kind.start(task)));
    plan.unplaced.short = Some(shared.short);
    if placed < count.min(most) {
        no_room(service_view, plan, &shared.refused);
    }
    placed
}

/// Lets tasks of the deployment wait for their providers, as many as are `short` and no more than there is `room` for.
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
    let Some(kind) = Kind::of(service_view, plan, deployment) else {
        return;
    };
    let most = step_max(service_view, deployment).saturating_sub(plan.start.len());
    plan.has_more |= all.len() > most;
    let order = kind.order(service_view);
    let waits = all.into_iter().take(most).map(|provider| {
        let mut new = order
            .with(provider)
            .waiting(kind.wish(service_view, provider), mint);
        new.service = Some(Membership {
            name: service_view.service.key.name.clone(),
            deployment: deployment.id,
        });
        new
    });
    plan.wait.extend(waits);
}

/// Places one task on each of `instances`, as far as they take it and until `most` did; how many did.
pub(super) fn place_each(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
    (instances, most): (&[InstanceId], usize),
    mint: &mut IdGenerator,
) -> usize {
    let Some(kind) = Kind::of(service_view, plan, deployment) else {
        return 0;
    };
    let problem = kind.problem(service_view, 1);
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
                let task = kind.order(service_view).task(&placed, mint);
                plan.start.push(kind.start(task));
            }
            Err(why) => refused.push(Refused { instance: *id, why }),
        }
    }
    if !refused.is_empty() {
        no_room(service_view, plan, &refused);
    }
    plan.start.len() - before
}

/// The first of `candidates` for which placement, with the task removed from its group, finds a better instance; and that instance. The task keeps
/// its reservations, because it is stopped last, and it stays with its capacity provider.
pub(super) fn place_better<'m, 's>(
    service_view: &ServiceView<'s>,
    plan: &mut Plan,
    deployment: &Deployment,
    candidates: Vec<&'m Member<'s>>,
    is_better: impl Fn(&Member<'_>, &Instance) -> bool,
) -> Option<(&'m Member<'s>, Placement)> {
    let kind = Kind::of(service_view, plan, deployment)?;
    candidates.into_iter().find_map(|member| {
        let fork = service_view.state.without(member.task.id);
        let provider = member.task.provider.as_ref();
        let pool = provider.and_then(|provider| Pool::of(service_view.state, provider));
        let within = pool.map(|pool| kind.rules.within(pool));
        let mut problem = kind.problem(service_view, 1);
        problem.state = &fork;
        problem.rules = within.as_ref().unwrap_or(&kind.rules);
        let placed = find(&problem).pop()?;
        let instance = service_view.state.instance(&placed.instance)?;
        is_better(member, instance).then_some((member, placed))
    })
}

/// Starts a task like `member` where `placed` says.
pub(super) fn start_at(
    service_view: &ServiceView<'_>,
    plan: &mut Plan,
    deployment: &Deployment,
    (member, placed): (&Member<'_>, &Placement),
    mint: &mut IdGenerator,
) -> Option<TaskId> {
    let kind = Kind::of(service_view, plan, deployment)?;
    let order = kind.order(service_view);
    let provider = member.task.provider.as_ref();
    let order = provider.map_or(order, |provider| order.with(provider));
    let start = kind.start(order.task(placed, mint));
    let id = start.task.id;
    plan.start.push(start);
    Some(id)
}

/// The instances that are eligible for the deployment's tasks: those with its required attributes that satisfy its constraints, whatever tasks of its
/// own run there now. Unknown if its rules cannot be parsed.
pub(super) fn is_meant_for<'a>(
    service_view: &ServiceView<'a>,
    deployment: &Deployment,
) -> Result<impl Fn(&Instance) -> bool + use<'a>, RuleError> {
    let state = service_view.state;
    let definition = state.definition(&deployment.definition);
    let wanted = definition.map(|one| rules(service_view.service, one).map(|rules| (one, rules)));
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

/// Nothing can be placed: said once, with the reason.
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

/// How far an instance came with a task before it refused it: the one that came farthest is the closest match.
pub(super) fn closeness(why: &Refusal) -> u8 {
    match why {
        Refusal::Capacity(_) | Refusal::Volume(..) | Refusal::NotActive => 0,
        Refusal::AgentDisconnected | Refusal::RuntimeDown => 1,
        Refusal::Overcommitted => 2,
        Refusal::Attribute(_) | Refusal::OldCopy(_) | Refusal::VolumeBlocked(_) => 3,
        Refusal::Cpu => 4,
        Refusal::Memory => 5,
        Refusal::Gpu | Refusal::Addresses(_) => 6,
        Refusal::Ports(_) | Refusal::PortTaken(_) => 7,
        Refusal::MemberOf(_) | Refusal::DistinctInstance => 8,
    }
}
