//! From a file's text to an experiment, or to everything that is wrong with it.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::IgnoredAny;
use serde_saphyr::Spanned;

use super::actions::{ACTIONS, ActionKind, DRAINED, DURATIONS, Parameters, part, unheeded};
use super::file::{ActionLines, File, Printed, ProbeLines, RandomLines, TargetLines, Word};
use super::problem::{Problem, Problems, suggestion};
use super::selector::{Pool, Selector};
use super::span::{Span, duration};
use super::{Action, Experiment, Frame, Look, Probe, Random, Size};
use crate::inject::{Amount, Fault};
use crate::report::must_be_known;

/// A call to a cluster that is well is answered long before, also on a busy machine.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// When a cluster is expected to be well again, if the file does not say.
const RECOVER_WITHIN: Duration = Duration::from_secs(60);

/// Actions that repeat begin this long after each other, if the file does not say.
const EVERY: Duration = Duration::from_secs(15);

/// Reads an experiment. `file` is how it is called in what is said about it.
///
/// # Errors
/// All mistakes at once, each with its line.
pub fn read(file: &str, text: &str) -> Result<Experiment, Problems> {
    let parsed = if is_printed(text) {
        serde_saphyr::from_str(text).map(|printed: Printed| printed.experiment_template)
    } else {
        serde_saphyr::from_str::<File>(text)
    };
    let parsed = parsed.map_err(|error| {
        let line = error.location().map_or(0, |at| at.line());
        let what = error.without_snippet().to_string();
        Problems {
            file: file.to_owned(),
            all: vec![Problem { line, what }],
        }
    })?;
    let mut reader = Reader {
        problems: Vec::new(),
    };
    let experiment = reader.experiment(file, parsed);
    if reader.problems.is_empty() {
        return Ok(experiment);
    }
    reader.problems.sort_by_key(|problem| problem.line);
    Err(Problems {
        file: file.to_owned(),
        all: reader.problems,
    })
}

/// Whether a text is what `aws fis get-experiment-template` prints, with the template one level down.
fn is_printed(text: &str) -> bool {
    let top: Result<BTreeMap<String, IgnoredAny>, _> = serde_saphyr::from_str(text);
    top.is_ok_and(|top| top.contains_key("experimentTemplate"))
}

/// Collects what is wrong and goes on, so that a person mends a file once.
struct Reader {
    problems: Vec<Problem>,
}

impl Reader {
    fn wrong(&mut self, line: u64, what: impl Into<String>) {
        self.problems.push(Problem {
            line,
            what: what.into(),
        });
    }

    fn experiment(&mut self, file: &str, from: File) -> Experiment {
        let stem = std::path::Path::new(file)
            .file_stem()
            .map(|stem| stem.to_string_lossy().into_owned());
        let names: Vec<String> = from.actions.keys().cloned().collect();
        if names.is_empty() {
            self.wrong(
                0,
                "there are no actions; `quorate-chaos actions` lists those there are",
            );
        }
        self.only_known_choices(&from);
        let actions: BTreeMap<String, Action> = from
            .actions
            .into_iter()
            .filter_map(|(name, lines)| Some((name, self.action(lines, &names, &from.targets)?)))
            .collect();
        self.no_circles(&actions);
        let random = from.random.map(|random| self.random(random, &actions));
        let recover_within = self.time(&from.recover_within, RECOVER_WITHIN);
        let steady_state = match from.steady_state {
            Some(probes) => probes
                .into_iter()
                .filter_map(|probe| self.probe(probe))
                .collect(),
            None => [
                Look::Api {
                    within: ANSWER_LIMIT,
                },
                Look::Members,
                Look::Services,
            ]
            .map(|look| Probe {
                look,
                tolerate: None,
                abort_after: None,
            })
            .to_vec(),
        };
        Experiment {
            name: from
                .name
                .or(stem)
                .unwrap_or_else(|| "experiment".to_owned()),
            description: from.description.trim().to_owned(),
            seed: from.seed,
            frame: Frame {
                cluster: from
                    .cluster
                    .map(|size| self.size(&size))
                    .unwrap_or_default(),
                workload: from.workload,
                steady_state,
                recover_within,
                allow_quorum_loss: from.allow_quorum_loss,
                check: from
                    .check
                    .into_iter()
                    .map(|name| self.promise(name))
                    .collect(),
            },
            actions,
            random,
        }
    }

    fn size(&mut self, size: &Spanned<Size>) -> Size {
        let Size { nodes, agents, .. } = size.value;
        if nodes == 0 || nodes > 9 || agents > 50 {
            self.wrong(
                size.referenced.line(),
                "cluster: 1 to 9 nodes and up to 50 agents can be started",
            );
        }
        size.value
    }

    /// The name of one that is judged.
    fn promise(&mut self, name: Word) -> String {
        let (line, name) = (name.referenced.line(), name.value.0);
        if let Err(what) = must_be_known(std::slice::from_ref(&name)) {
            self.wrong(line, what);
        }
        name
    }

    /// A run that does nothing would pass for one in which all went well.
    fn random(
        &mut self,
        lines: Spanned<RandomLines>,
        actions: &BTreeMap<String, Action>,
    ) -> Random {
        let (line, random) = (lines.referenced.line(), lines.value);
        if random.count == 0 {
            self.wrong(line, "random: a count of 0 does nothing; write 1 or more");
        }
        if !actions.is_empty() && actions.values().all(|action| action.weight == 0) {
            let what =
                "random: every action has weight 0, so that none can be drawn; give one 1 or more";
            self.wrong(line, what);
        }
        Random {
            count: random.count,
            within: self.time(&Some(random.within), Duration::ZERO),
        }
    }

    /// A template of AWS may choose its targets, or give up, by what is not here. Passing over that would do more than it says.
    fn only_known_choices(&mut self, from: &File) {
        for (name, target) in &from.targets {
            for (key, line) in target.unheeded() {
                self.wrong(line, format!("{name}: {key} chooses among resources of AWS, and there are none here; leave it out, and say how many by selectionMode"));
            }
        }
        for condition in from.stop_conditions.iter().flatten() {
            let source = condition.value["source"].as_str().unwrap_or("this");
            if source != "none" {
                self.wrong(
                    condition.referenced.line(),
                    format!("stopConditions: {source} is not watched here; leave it out, and write `abortAfter` at a probe of steadyState"),
                );
            }
        }
    }

    fn action(
        &mut self,
        lines: Spanned<ActionLines>,
        names: &[String],
        targets: &BTreeMap<String, TargetLines>,
    ) -> Option<Action> {
        let (line, action) = (lines.referenced.line(), lines.value);
        let id = &action.action_id;
        let Some(kind) = ActionKind::named(&id.value.0) else {
            let known = suggestion(&id.value.0, ACTIONS.iter().map(|kind| kind.id));
            self.wrong(
                id.referenced.line(),
                format!("there is no action {}; {known}", id.value.0),
            );
            return None;
        };
        self.only_known_parameters(kind, &action);
        let parameters: Parameters<'_> = action
            .parameters
            .iter()
            .map(|(name, value)| (name.as_str(), value.value.0.as_str()))
            .collect();
        let fault = kind
            .fault(&parameters)
            .map_err(|what| self.wrong(line, what))
            .ok()?;
        let lasting = DURATIONS
            .iter()
            .find_map(|name| action.parameters.get(*name))
            .or(action.duration.as_ref());
        for unknown in action
            .start_after
            .0
            .iter()
            .filter(|name| !names.contains(name))
        {
            self.wrong(
                line,
                format!(
                    "startAfter: there is no action {unknown}; {}",
                    suggestion(unknown, names.iter().map(String::as_str))
                ),
            );
        }
        let (mut to, from) = self.targets(kind, &action, line, targets)?;
        let fault = part(&parameters)
            .and_then(|part| settle_amount(fault, &mut to, part))
            .and_then(|fault| only_whole_lines_are_squeezed(fault, &from))
            .map_err(|what| self.wrong(line, what))
            .ok()?;
        Some(Action {
            line,
            fault,
            to,
            from,
            start_after: action.start_after.0.clone(),
            at: self.span(action.at.as_ref(), Span::default()),
            duration: self.span(lasting, kind.usual_duration()),
            repeat: action.repeat.unwrap_or(1).max(1),
            every: self.span(action.every.as_ref(), Span::exactly(EVERY)),
            weight: action.weight.unwrap_or(1),
        })
    }

    fn only_known_parameters(&mut self, kind: &ActionKind, action: &ActionLines) {
        for (name, value) in &action.parameters {
            let line = value.referenced.line();
            if !kind.parameters.contains(&name.as_str()) {
                let known = if kind.parameters.is_empty() {
                    "it takes none".to_owned()
                } else {
                    suggestion(name, kind.parameters.iter().copied())
                };
                self.wrong(
                    line,
                    format!("{} has no parameter {name}; {known}", kind.id),
                );
            } else if let Some(what) = unheeded(name, &value.value.0) {
                self.wrong(line, what);
            }
        }
    }

    /// The two sides: whom it is done to, and for faults between members, who the others are.
    fn targets(
        &mut self,
        kind: &ActionKind,
        action: &ActionLines,
        line: u64,
        named: &BTreeMap<String, TargetLines>,
    ) -> Option<(Selector, Selector)> {
        let (mut to, mut from) = (None, None);
        for (key, word) in &action.targets {
            let text = named
                .get(&word.value.0)
                .map_or(word.value.0.as_str(), |target| {
                    target.selection_mode.as_str()
                });
            let pool = match key.as_str() {
                "nodes" => Pool::Nodes,
                "agents" => Pool::Agents,
                _ => kind.usual_pool(),
            };
            let side = if ["b", "from"].contains(&key.as_str()) {
                &mut from
            } else {
                &mut to
            };
            if side.is_some() {
                self.wrong(
                    word.referenced.line(),
                    format!("{key}: this side is named already; the other one is called `from`"),
                );
                return None;
            }
            let selector = Selector::parse(text, &pool)
                .map_err(|what| self.wrong(word.referenced.line(), format!("{key}: {what}")));
            *side = Some(selector.ok()?);
        }
        let everybody_else = || Selector {
            pool: Pool::Others,
            amount: Amount::All,
            in_turn: false,
        };
        if to.is_none() && !matches!(kind.fault(&Parameters::new()), Ok(Fault::Wait)) {
            self.wrong(
                line,
                format!(
                    "{} needs targets, as in `targets: {{nodes: leader}}`",
                    kind.id
                ),
            );
            return None;
        }
        let nobody = || Selector {
            pool: Pool::Members(Vec::new()),
            ..everybody_else()
        };
        Some((
            to.unwrap_or_else(nobody),
            from.unwrap_or_else(everybody_else),
        ))
    }

    fn probe(&mut self, lines: Spanned<ProbeLines>) -> Option<Probe> {
        let (line, probe) = (lines.referenced.line(), lines.value);
        let within = self.time(&probe.within, ANSWER_LIMIT);
        let look = match (probe.probe.value.0.as_str(), probe.run) {
            ("api", None) => Look::Api { within },
            ("members", None) => Look::Members,
            ("services", None) => Look::Services,
            ("balancer", None) => Look::Balancer,
            ("command", Some(run)) => Look::Command { run: run.value.0 },
            ("command", None) => {
                self.wrong(line, "probe command needs `run`, a command of the shell that ends with 0 when all is well");
                return None;
            }
            (known @ ("api" | "members" | "services" | "balancer"), Some(_)) => {
                self.wrong(
                    line,
                    format!("probe {known} runs no command; write `probe: command`"),
                );
                return None;
            }
            (unknown, _) => {
                self.wrong(
                    line,
                    format!(
                        "there is no probe {unknown}; {}",
                        suggestion(
                            unknown,
                            ["api", "members", "services", "balancer", "command"]
                        )
                    ),
                );
                return None;
            }
        };
        let tolerate = probe
            .tolerate
            .is_some()
            .then(|| self.time(&probe.tolerate, Duration::ZERO));
        let abort_after = probe
            .abort_after
            .is_some()
            .then(|| self.time(&probe.abort_after, Duration::ZERO));
        Some(Probe {
            look,
            tolerate,
            abort_after,
        })
    }

    fn span(&mut self, word: Option<&Word>, usual: Span) -> Span {
        let Some(word) = word else { return usual };
        Span::parse(&word.value.0).unwrap_or_else(|what| {
            self.wrong(word.referenced.line(), what);
            usual
        })
    }

    fn time(&mut self, word: &Option<Word>, usual: Duration) -> Duration {
        let Some(word) = word else { return usual };
        duration(&word.value.0).unwrap_or_else(|what| {
            self.wrong(word.referenced.line(), what);
            usual
        })
    }

    /// Takes away actions that wait for nothing that is left; those that remain wait for each other.
    fn no_circles(&mut self, actions: &BTreeMap<String, Action>) {
        let mut left: BTreeMap<&String, &Action> = actions.iter().collect();
        loop {
            let free: Vec<&String> = left
                .iter()
                .filter(|(_, action)| {
                    !action
                        .start_after
                        .iter()
                        .any(|name| left.contains_key(name))
                })
                .map(|(name, _)| *name)
                .collect();
            if free.is_empty() {
                break;
            }
            for name in free {
                left.remove(name);
            }
        }
        if let Some((name, action)) = left.first_key_value() {
            let line = action.line;
            self.wrong(
                line,
                format!(
                    "startAfter: {name} waits for itself, by way of {}",
                    left.keys()
                        .map(|name| name.as_str())
                        .collect::<Vec<_>>()
                        .join(", ")
                ),
            );
        }
    }
}

/// A line has one width, whoever is at its other end.
fn only_whole_lines_are_squeezed(fault: Fault, from: &Selector) -> Result<Fault, String> {
    match fault {
        Fault::Link { rate_kbit: 1.., .. } if from.pool != Pool::Others => Err(
            "rateKbit holds for all that a member sends; leave out `from`, or have another action for it"
                .to_owned(),
        ),
        fault => Ok(fault),
    }
}

/// How many is said once: by the selector, or by a parameter. Tasks are not members: of them the fault itself says how many, on all agents
/// that are chosen from.
fn settle_amount(fault: Fault, to: &mut Selector, part: Option<Amount>) -> Result<Fault, String> {
    if let Some(part) = part {
        if to.amount != Amount::All {
            return Err(format!(
                "{DRAINED} says how many, and so do the targets ({}); write ALL there, or leave the parameter out",
                to.amount
            ));
        }
        to.amount = part;
    }
    Ok(match fault {
        Fault::StopTasks { .. } => Fault::StopTasks {
            amount: std::mem::replace(&mut to.amount, Amount::All),
        },
        other => other,
    })
}
