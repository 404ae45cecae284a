//! Runs one golden script and records its output.
//!
//! The steps, each on one line at the left margin; `#` begins a comment:
//!
//! ```text
//! version N                      as the first step: start at this state version instead of the current one
//! at MS apply COMMAND            one entry of one command (serde's JSON; `fill` adds what a script leaves out)
//! at MS apply [COMMAND, ...]     one entry of several commands
//! at MS apply request N COMMAND  an entry with request id N; by default each command gets a new id
//! at MS duties office=MS iN=MS   prints the due commands; `office` is the time as leader, `iN` an instance's silence
//! place COUNT KEY=VALUE ...      cluster, group, cpu, memory, gpus, ports (`tcp/80`; port 0 is any), attributes, volumes, replicas, distinct=yes, seed,
//!                                awsvpc=yes, definition, service (its data), provider, strategies (`spread:instanceId`, `binpack:cpu`, `random`); last `where EXPRESSION` (memberOf)
//! place on iN KEY=VALUE ...      places a task on the given instance
//! place why KEY=VALUE ...        explains where the next task would go
//! at MS lead office=MS iN=MS     reconciles and applies commands until none is due; `give_up=MS` sets `give-up-after`

//! at MS propose office=MS iN=MS  one pass of the leader, whose commands are not applied yet
//! at MS commit                   applies the proposed commands, after any steps in between
//! at MS report VERB tN ...       agents see tasks `running`, `steady` (after `healthy-after`), `failed` (before they ran), `refused` (by
//!                                the runtime), `ended` (after they ran) or `stopped` (on request); `all VERB`: every such task
//! at MS plan COMMAND             forecasts the effect of a command, or of `[COMMAND, ...]`
//! why tN                         explains a placement; `why tN now`: without history; `why service NAME`: for its next task
//! show KIND ID                   a row: task, instance, cluster, definition, family, token, node, service, rollout, events, provider,
//!                                waiting (a task), queue (a cluster's); or `show tasks`, `show volumes`, `show impaired`
//! ```
//!
//! Ids are short: `t1` is a task, `i1` an instance, `s1` a session, `d1` a store (disk), `c1` a container.

mod explanations;
pub(crate) mod fill;
pub(crate) mod seen;
mod show;
mod step;
pub(crate) mod words;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use quorate_core::command::TaskObserved;
use quorate_core::documents::Overrides;
use quorate_core::ids::{ClusterName, InstanceId, RequestId};
use quorate_core::network::{NetworkNeed, NetworkRequest};
use quorate_core::placement::{
    Constraint, Need, Pool, Refusal, RuleError, Rules, Strategy, place_on, why,
};
use quorate_core::state::{StopCode, Task, TaskStatus};
use quorate_core::{
    Change, Command, Entry, IdGenerator, Item, Liveness, Millis, Outcome, Policy, Problem, State,
    StateVersion, apply, forecast, place, reconcile, snapshot,
};
use serde_json::Value;

use seen::Seen;
use words::{Words, long, port_spec, short};

/// Generated ids start after this number.
const MINTED: u64 = 100;

/// Requests that a script does not number start here.
const OWN_REQUESTS: u128 = 1_000_000;

/// Returns the script's text with the actual output of each step.
pub(crate) fn run(name: &str, text: &str, seen: &mut Seen) -> String {
    let mut runner = Runner {
        state: State::at_version(StateVersion::NEWEST),
        requests: OWN_REQUESTS,
        mint: IdGenerator::counting(MINTED),
        out: String::new(),
        decided: Vec::new(),
        proposed: Vec::new(),
    };
    for (number, line) in text.lines().enumerate() {
        if line.starts_with(' ') {
            continue;
        }
        runner.out.push_str(line);
        runner.out.push('\n');
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let place = format!("{name}:{}", number + 1);
        runner.step(line, seen, &place);
        runner.check(&place);
    }
    runner.out
}

struct Runner {
    state: State,
    requests: u128,
    mint: IdGenerator,
    out: String,
    decided: Vec<explanations::Decided>,
    proposed: Vec<Command>,
}

impl Runner {
    fn step(&mut self, line: &str, seen: &mut Seen, place: &str) {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        match verb {
            "at" => {
                let (at, rest) = rest
                    .split_once(' ')
                    .unwrap_or_else(|| panic!("{place}: at MS what?"));
                let at = Millis(
                    at.parse()
                        .unwrap_or_else(|_| panic!("{place}: {at} is no time")),
                );
                match rest.split_once(' ').unwrap_or((rest, "")) {
                    ("apply", what) => self.apply(at, what, seen, place),
                    ("duties", what) => self.reconcile(at, what),
                    ("lead", what) => self.lead(at, what, seen),
                    ("propose", what) => self.proposed = self.due(at, what),
                    ("commit", "") => self.commit(at, seen),
                    ("report", what) => self.report(at, what),
                    ("plan", what) => self.plan(at, what, place),
                    (other, _) => panic!("{place}: at MS {other} is no step"),
                }
            }
            "version" => {
                self.state =
                    State::at_version(StateVersion(rest.parse().expect("a version is a number")));
            }
            "place" => self.place(rest, seen),
            "why" => {
                for line in explanations::why(&self.state, &self.decided, rest) {
                    self.print(&line);
                }
            }
            "show" => {
                let shown = show::show(&self.state, rest);
                self.print(&shown);
            }
            other => panic!("{place}: {other} is no step"),
        }
    }

    fn apply(&mut self, at: Millis, what: &str, seen: &mut Seen, place: &str) {
        let (request, json) = match what
            .strip_prefix("request ")
            .and_then(|rest| rest.split_once(' '))
        {
            Some((number, json)) => (Some(number.parse().expect("a request is a number")), json),
            None => (None, what),
        };
        let items = commands(json, place).into_iter().map(|command| {
            self.requests += 1;
            Item {
                request: RequestId::from_u128(request.unwrap_or(self.requests)),
                command,
                by: None,
            }
        });
        let entry = Entry {
            at,
            items: items.collect(),
        };
        let index = self.state.applied_index() + 1;
        self.decided
            .push((index, self.state.clone(), entry.clone()));
        let applied = apply(&mut self.state, index, &entry);
        for (item, outcome) in entry.items.iter().zip(&applied.outcomes) {
            seen.outcome(&item.command, outcome);
            let line = match outcome {
                Ok(reply) => format!("ok {}", short(reply)),
                Err(rejection) => format!("rejected {}", short(rejection)),
            };
            self.print(&line);
        }
        if !applied.changes.is_empty() {
            let changes: Vec<String> = applied.changes.iter().map(change).collect();
            self.print(&format!("changed {}", changes.join(", ")));
        }
    }

    fn reconcile(&mut self, now: Millis, what: &str) {
        let due = self.due(now, what);
        if due.is_empty() {
            self.print("nothing");
        }
        for command in &due {
            self.print(&format!("owed {}", short::<Command>(command)));
        }
    }

    fn due(&mut self, now: Millis, what: &str) -> Vec<Command> {
        let words = Words::parse(what);
        let instance = |(name, silent): (&str, &str)| -> Option<(InstanceId, u64)> {
            Some((
                words::instance(name)?,
                silent.parse().expect("silence in ms"),
            ))
        };
        let silent_ms: BTreeMap<_, _> = words.pairs().filter_map(instance).collect();
        let liveness = Liveness {
            office_ms: words.number("office", 0),
            silent_ms,
        };
        reconcile(
            &self.state,
            &liveness,
            &Policy {
                give_up_after_ms: Some(words.number("give_up", 0)).filter(|it| *it > 0),
                ..Policy::default()
            },
            now,
            &mut self.mint,
        )
    }

    /// Reconciles and applies commands until none is due.
    fn lead(&mut self, now: Millis, what: &str, seen: &mut Seen) {
        for round in 0.. {
            assert!(round < 20, "reconciliation does not converge at {now}");
            let due = self.due(now, what);
            if due.is_empty() {
                if round == 0 {
                    self.print("nothing");
                }
                return;
            }
            for command in due {
                let description = step::of(&command);
                let outcome = self.apply_one(now, command, seen);
                assert_eq!(outcome.err(), None, "a reconciliation command was rejected");
                self.print(&description);
            }
        }
    }

    fn commit(&mut self, at: Millis, seen: &mut Seen) {
        for command in std::mem::take(&mut self.proposed) {
            let description = step::of(&command);
            match self.apply_one(at, command, seen) {
                Ok(_) => self.print(&description),
                Err(rejection) => self.print(&format!("rejected {}", short(&rejection))),
            }
        }
    }

    fn apply_one(&mut self, at: Millis, command: Command, seen: &mut Seen) -> Outcome {
        self.requests += 1;
        let item = Item {
            request: RequestId::from_u128(self.requests),
            command,
            by: None,
        };
        let entry = Entry {
            at,
            items: vec![item],
        };
        let index = self.state.applied_index() + 1;
        self.decided
            .push((index, self.state.clone(), entry.clone()));
        let outcome = apply(&mut self.state, index, &entry).outcomes.remove(0);
        seen.outcome(&entry.items[0].command, &outcome);
        outcome
    }

    /// Applies agent reports such as `running t1 t2`, `failed t1` or `all running`. Tasks that already have the status are skipped.
    fn report(&mut self, at: Millis, what: &str) {
        let mut words = what.split(' ');
        let (mut verb, mut named) = (words.next().unwrap_or(""), Vec::new());
        if verb == "all" {
            verb = words.next().unwrap_or("");
            named.extend(self.state.tasks().map(|task| task.id));
        }
        named.extend(words.filter_map(words::task));
        for id in named {
            let task = self.state.task(&id).expect("a task that exists");
            let wants_stop = task.must_stop();
            let is_done = match verb {
                "running" if task.lost_at.is_some() => false,
                "running" => task.last >= TaskStatus::Running || wants_stop,
                "stopped" => task.last == TaskStatus::Stopped || !wants_stop,
                _ => task.last == TaskStatus::Stopped,
            };
            if is_done {
                continue;
            }
            let command = observed(&self.state, task, verb);
            let mut quiet = Seen::default();
            let outcome = self.apply_one(at, command, &mut quiet);
            assert_eq!(outcome.err(), None, "a report is refused");
        }
    }

    /// Prints a forecast. It uses a copy of the id generator, so its tasks get the ids that real tasks would get next.
    fn plan(&mut self, now: Millis, what: &str, place: &str) {
        let (cluster, policy) = (ClusterName::default_cluster(), Policy::default());
        let (change, mut mint) = (commands(what, place), self.mint.clone());
        let result = forecast(&self.state, &cluster, &change, &policy, now, &mut mint);
        let lines = result.map_or_else(
            |why| vec![format!("rejected {}", short(&why))],
            |come| explanations::of_forecast(&come),
        );
        for line in lines {
            self.print(&line);
        }
    }

    fn need(&self, cluster: &ClusterName, words: &Words<'_>) -> Need {
        let mut need = Need {
            network: (words.text("awsvpc", "no") == "yes").then(NetworkNeed::default),
            cpu_units: words.number("cpu", 100),
            memory_mib: words.number("memory", 100),
            gpus: words.number("gpus", 0),
            ports: words.list("ports").map(port_spec).collect(),
            attributes: words.list("attributes").map(str::to_owned).collect(),
            other_replicas: words
                .list("replicas")
                .filter_map(words::instance)
                .zip(0..)
                .collect(),
            ..Need::default()
        };
        for id in words.list("definition") {
            let definition = self
                .state
                .definition(&id.parse().expect("family:revision"))
                .expect("it is registered");
            need = Need::of(
                &self.state,
                cluster,
                definition,
                &Overrides::default(),
                &NetworkRequest::default(),
            );
        }
        for name in words.list("service") {
            let service = self
                .state
                .services_in(cluster)
                .find(|it| it.key.name.as_str() == name)
                .expect("it exists");
            let definition = self
                .state
                .definition(&service.primary().expect("it has a deployment").definition);
            need.data_home = self
                .state
                .data_home_of_service(service, definition.expect("it is registered"));
        }
        for name in words.list("volumes") {
            need.add_volume(&self.state, cluster, name, true);
        }
        need
    }

    fn place(&mut self, what: &str, seen: &mut Seen) {
        let (what, expression) = what.split_once(" where ").unwrap_or((what, ""));
        let words = Words::parse(what);
        let rules = match rules(&words, expression) {
            Ok(rules) => match words.text("provider", "").parse() {
                Ok(name) => rules.within(Pool::of(&self.state, &name).expect("a provider")),
                Err(_) => rules,
            },
            Err(error) => return self.print(&format!("invalid {error}")),
        };
        let cluster = words
            .text("cluster", "default")
            .parse()
            .expect("a cluster's name");
        let need = self.need(&cluster, &words);
        let mut problem = Problem {
            state: &self.state,
            cluster: &cluster,
            need: &need,
            group: words.text("group", "family:web"),
            rules: &rules,
            seed: words.number("seed", 0),
            count: 1,
        };
        let mut lines = Vec::new();
        let mut refuse = |who: &InstanceId, why: &Refusal| {
            seen.refusal(why);
            format!("refused {} {why:?} ({why})", short(who))
        };
        if let Some(on) = what.strip_prefix("on ") {
            let id = on
                .split(' ')
                .next()
                .and_then(words::instance)
                .expect("place on iN");
            let instance = self.state.instance(&id).expect("an instance that exists");
            lines.push(match place_on(&problem, instance) {
                Ok(placed) => placement(&placed),
                Err(why) => refuse(&id, &why),
            });
        } else if what.starts_with("why") {
            lines = explanations::explanation(&why(&problem));
        } else {
            problem.count = what
                .split(' ')
                .next()
                .and_then(|n| n.parse().ok())
                .expect("place COUNT");
            let plan = place(&problem);
            lines.extend(plan.placed.iter().map(placement));
            lines.extend(
                plan.refused
                    .iter()
                    .map(|one| refuse(&one.instance, &one.why)),
            );
        }
        for line in lines {
            self.print(&line);
        }
    }

    fn print(&mut self, lines: &str) {
        for line in lines.lines() {
            writeln!(self.out, "  {line}").expect("writing to memory");
        }
    }

    fn check(&self, place: &str) {
        assert_eq!(self.state.check(), [], "{place}");
        let mut bytes = Vec::new();
        snapshot::write(&self.state, &mut bytes).expect("writing to memory");
        let read = snapshot::read(&mut bytes.as_slice())
            .unwrap_or_else(|error| panic!("{place}: {error}"));
        assert!(
            read == self.state,
            "{place}: a snapshot reads back as another state"
        );
        assert_eq!(read.digest(), self.state.digest(), "{place}");
    }
}

/// Parses one command or a list of commands, and fills in their defaults.
fn commands(json: &str, place: &str) -> Vec<Command> {
    let value: Value =
        serde_json::from_str(json).unwrap_or_else(|error| panic!("{place}: {error}"));
    let commands = match value {
        Value::Array(commands) => commands,
        one => vec![one],
    };
    let read = |command| serde_json::from_value(long(fill::command(command)));
    commands
        .into_iter()
        .map(|command| read(command).unwrap_or_else(|error| panic!("{place}: {error}")))
        .collect()
}

fn rules(words: &Words<'_>, expression: &str) -> Result<Rules, RuleError> {
    let strategy = |text: &str| {
        let (kind, field) = text.split_once(':').unwrap_or((text, ""));
        Strategy::parse(kind, field)
    };
    let mut constraints = Vec::new();
    if words.text("distinct", "no") == "yes" {
        constraints.push(Constraint::parse("distinctInstance", "")?);
    }
    if !expression.is_empty() {
        constraints.push(Constraint::parse("memberOf", expression)?);
    }
    Ok(Rules {
        constraints,
        strategies: words
            .list("strategies")
            .map(strategy)
            .collect::<Result<_, _>>()?,
    })
}

fn observed(state: &State, task: &Task, verb: &str) -> Command {
    let instance = state.instance(&task.instance).expect("a task's instance");
    let (status, stop_code) = match verb {
        "running" | "steady" => (TaskStatus::Running, None),
        "failed" | "refused" => (TaskStatus::Stopped, Some(StopCode::TaskFailedToStart)),
        "ended" | "stopped" => (
            TaskStatus::Stopped,
            Some(StopCode::EssentialContainerExited),
        ),
        other => panic!("report {other}?"),
    };
    Command::Observe {
        instance: task.instance,
        session: instance.session,
        tasks: vec![TaskObserved {
            stop_code,
            reason: match verb {
                "refused" => "CannotStartContainerError: no such chain".to_owned(),
                _ => String::new(),
            },
            is_steady: verb == "steady",
            ..TaskObserved::of(task.id, status)
        }],
    }
}

fn placement(placed: &quorate_core::placement::Placement) -> String {
    let ports: Vec<String> = placed.ports.iter().map(words::port).collect();
    let address = placed.network.as_ref().and_then(|network| network.address);
    let address = address
        .map(|address| format!("{address} "))
        .unwrap_or_default();
    format!(
        "placed {} {address}{}",
        short(&placed.instance),
        ports.join(",")
    )
    .trim_end()
    .to_owned()
}

fn change(change: &Change) -> String {
    match change {
        Change::Cluster(name) => format!("cluster {name}"),
        Change::Definition(id) => format!("definition {id}"),
        Change::Task { task, instance } => format!("task {} on {}", short(task), short(instance)),
        Change::Instance(id) => format!("instance {}", short(id)),
        Change::Node(id) => format!("node {id}"),
        Change::Service(key) => format!("service {key}"),
        Change::Provider(name) => format!("provider {name}"),
        Change::Waiting(task) => format!("waiting {}", short(task)),
    }
}
