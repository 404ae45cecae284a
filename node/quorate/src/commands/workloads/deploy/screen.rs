//! Shows a deployment's progress: as bars on a terminal, elsewhere as a line for each change, or as lines of JSON.

use std::collections::VecDeque;
use std::fmt::Write as _;
use std::io::{IsTerminal, stdout};
use std::time::Duration;

use quorate_client::ClientError;
use quorate_presentation::cause::Cause;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::watch::{Progress, Target, View};
use crate::escape;
use crate::failure::Failure;
use crate::render::{Format, print, print_over};

/// The number of recent events shown below the progress bars.
const EVENTS_SHOWN: usize = 5;
/// The width of a progress bar, in characters.
const BAR: u64 = 30;
/// The width assumed if the terminal does not report its size.
const WIDTH_OTHERWISE: usize = 80;

/// The result of the command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Outcome {
    Completed,
    Failed,
    TimedOut,
    Interrupted,
}

impl Outcome {
    fn name(self) -> &'static str {
        match self {
            Self::Completed => "COMPLETED",
            Self::Failed => "FAILED",
            Self::TimedOut => "TIMED_OUT",
            Self::Interrupted => "INTERRUPTED",
        }
    }
}

/// Prints progress in the format that suits standard output.
pub(super) struct Screen {
    form: Form,
    began: Instant,
    /// The lack of responses has been reported.
    is_silent: bool,
}

enum Form {
    Terminal(Block),
    Lines,
    Json,
}

/// The terminal lines that are redrawn after each poll.
#[derive(Default)]
struct Block {
    lines: usize,
    newest: VecDeque<String>,
}

impl Screen {
    /// Chooses the format for standard output, and starts the elapsed-time clock.
    pub(super) fn of(format: Format) -> Self {
        let form = match format {
            Format::Json => Form::Json,
            Format::Table if stdout().is_terminal() => Form::Terminal(Block::default()),
            Format::Table => Form::Lines,
        };
        Self {
            form,
            began: Instant::now(),
            is_silent: false,
        }
    }

    /// The time since the command began.
    pub(super) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Prints a message that is not redrawn.
    pub(super) fn say(&self, text: &str) -> Result<(), Failure> {
        let at = self.elapsed();
        match self.form {
            Form::Terminal(_) | Form::Lines => print(&line(at, text)),
            Form::Json => {
                let message = json!({"elapsedSeconds": seconds(at), "message": text});
                print(&format!("{message}\n"))
            }
        }
    }

    /// Shows the result of a poll.
    pub(super) fn show(&mut self, target: &Target, view: &View) -> Result<(), Failure> {
        self.is_silent = false;
        match &mut self.form {
            Form::Terminal(block) => {
                block.take(view);
                block.draw(target, view)
            }
            Form::Lines => print(&lines(view)),
            Form::Json => print(&json_lines(target, view)),
        }
    }

    /// Reports once that no node answers, and that polling continues.
    pub(super) fn report_no_answer(&mut self, error: &ClientError) -> Result<(), Failure> {
        if self.is_silent {
            return Ok(());
        }
        self.is_silent = true;
        let text = format!("no answer, retrying: {error}");
        let at = self.elapsed();
        match &mut self.form {
            Form::Terminal(block) => block.add(&line(at, &text)),
            Form::Lines | Form::Json => self.say(&text),
        }
    }

    /// Prints the result. In text formats only success is printed, because the command's error reports a failure.
    pub(super) fn end(
        &self,
        outcome: Outcome,
        target: &Target,
        cause: Option<&Cause>,
    ) -> Result<(), Failure> {
        match (&self.form, outcome) {
            (Form::Json, _) => print(&json_end(self.elapsed(), outcome, cause)),
            (Form::Terminal(_) | Form::Lines, Outcome::Completed) => {
                let Target {
                    definition,
                    service,
                    ..
                } = target;
                self.say(&format!("{definition} is deployed to {service}"))
            }
            (
                Form::Terminal(_) | Form::Lines,
                Outcome::Failed | Outcome::TimedOut | Outcome::Interrupted,
            ) => Ok(()),
        }
    }
}

impl Block {
    fn take(&mut self, view: &View) {
        for event in new_events(view) {
            self.push(line(view.at, &event));
        }
    }

    fn push(&mut self, line: String) {
        self.newest.push_back(line);
        if self.newest.len() > EVENTS_SHOWN {
            self.newest.pop_front();
        }
    }

    /// Prints a line below the block without waiting for the next redraw.
    fn add(&mut self, line: &str) -> Result<(), Failure> {
        self.push(line.to_owned());
        self.lines += 1;
        print(&cut(line, width()))
    }

    /// Erases the previous block and draws the current view.
    fn draw(&mut self, target: &Target, view: &View) -> Result<(), Failure> {
        let text = self.text(target, view, width());
        let drawn = std::mem::replace(&mut self.lines, text.lines().count());
        print_over(drawn, &text)
    }

    fn text(&self, target: &Target, view: &View, width: usize) -> String {
        let Target {
            service,
            deployment,
            definition,
            ..
        } = target;
        let progress = &view.progress;
        let elapsed = view.at.as_secs();
        let mut lines = vec![
            format!("{service}: {deployment}, {definition}: {}", state(progress)),
            bar("running", Some(progress.running), progress.desired),
            bar("healthy", progress.healthy, progress.desired),
            format!(
                "{} pending, {} failed, {}:{:02} elapsed",
                progress.pending,
                progress.failed,
                elapsed / 60,
                elapsed % 60
            ),
        ];
        lines.extend(self.newest.iter().cloned());
        lines.iter().map(|line| cut(line, width)).collect()
    }
}

/// Truncates a line to the terminal's width. A wrapped line would be counted once, and a redraw would erase only part of it.
fn cut(line: &str, width: usize) -> String {
    line.trim_end().chars().take(width).collect::<String>() + "\n"
}

/// The columns of the terminal.
fn width() -> usize {
    let size = rustix::termios::tcgetwinsize(stdout());
    let columns = size.map_or(0, |size| usize::from(size.ws_col));
    if columns == 0 {
        WIDTH_OTHERWISE
    } else {
        columns
    }
}

/// `running [###...] 2/3`
fn bar(name: &str, of: Option<u64>, desired: u64) -> String {
    let Some(of) = of else {
        return format!("{name} unknown");
    };
    // With a desired count of 0, the bar is full.
    let cells = (of * BAR)
        .checked_div(desired)
        .map_or(BAR, |cells| cells.min(BAR));
    let bar: String = (0..BAR)
        .map(|cell| if cell < cells { '#' } else { '.' })
        .collect();
    format!("{name} [{bar}] {of}/{desired}")
}

fn state(progress: &Progress) -> String {
    let traffic = progress.traffic.iter().map(|(stage, percent)| {
        format!(
            "{}{stage}, {percent}% of traffic on the new revision",
            if stage.is_empty() { "" } else { " at " }
        )
    });
    let hook = progress
        .hook
        .iter()
        .map(|hook| format!(", waits at hook {hook} for ContinueServiceDeployment"));
    std::iter::once(progress.status.clone())
        .chain(traffic)
        .chain(hook)
        .collect()
}

/// The lines of a poll that are shown beside the numbers.
fn new_events(view: &View) -> impl Iterator<Item = String> {
    let events = view.events.iter().cloned();
    events.chain(
        view.cause
            .iter()
            .map(|cause| format!("first failure: {}", cause.what)),
    )
}

/// A line for each change; none where nothing changed.
fn lines(view: &View) -> String {
    let mut lines = String::new();
    for event in new_events(view) {
        lines.push_str(&line(view.at, &event));
    }
    if view.is_new {
        let Progress {
            desired,
            running,
            pending,
            failed,
            ..
        } = view.progress;
        let mut text = format!("{}: running {running}/{desired}", state(&view.progress));
        if let Some(healthy) = view.progress.healthy {
            write!(text, ", healthy {healthy}/{desired}").expect("writing to a String cannot fail");
        }
        write!(text, ", pending {pending}, failed {failed}")
            .expect("writing to a String cannot fail");
        lines.push_str(&line(view.at, &text));
    }
    lines
}

fn line(at: Duration, text: &str) -> String {
    format!("{:>7.1}s  {}\n", at.as_secs_f64(), escape::value(text))
}

/// An object for each poll that brought a change, with the API's own names where it has them.
fn json_lines(target: &Target, view: &View) -> String {
    if !view.is_new && view.events.is_empty() && view.cause.is_none() {
        return String::new();
    }
    let progress = &view.progress;
    let traffic = progress.traffic.as_ref();
    json_line(
        &json!({ "elapsedSeconds": seconds(view.at), "serviceDeploymentArn": target.arn, "status": progress.status, "desiredCount": progress.desired, "runningCount": progress.running, "pendingCount": progress.pending, "failedTasks": progress.failed, "events": view.events, "healthyCount": progress.healthy, "hookId": progress.hook, "lifecycleStage": traffic.map(|(stage, _)| stage), "productionTrafficWeight": traffic.and_then(|(_, percent)| percent.parse::<f64>().ok()), "cause": view.cause.as_ref().map(|cause| &cause.what) }),
    )
}

/// The final JSON line, with the outcome.
fn json_end(at: Duration, outcome: Outcome, cause: Option<&Cause>) -> String {
    let printed = cause
        .map(|cause| &cause.printed)
        .filter(|printed| !printed.is_empty());
    json_line(
        &json!({"elapsedSeconds": seconds(at), "outcome": outcome.name(), "cause": cause.map(|cause| &cause.what), "lastOutput": printed}),
    )
}

/// An object on one line, without the members that are absent.
fn json_line(object: &Value) -> String {
    format!("{}\n", quorate_resources::without_nulls(object))
}

/// Converts to seconds, rounded to one decimal.
fn seconds(at: Duration) -> f64 {
    (at.as_secs_f64() * 10.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target() -> Target {
        Target {
            cluster: "default".to_owned(),
            service: "web".to_owned(),
            deployment: "ecs-svc/7".to_owned(),
            arn: "arn:x/7".to_owned(),
            definition: "web:4".to_owned(),
            has_health_check: false,
            healthy_after: Duration::ZERO,
        }
    }

    fn view() -> View {
        View {
            at: Duration::from_millis(62_340),
            progress: Progress {
                status: "IN_PROGRESS".to_owned(),
                desired: 3,
                running: 2,
                pending: 1,
                healthy: Some(1),
                failed: 0,
                hook: None,
                traffic: None,
            },
            is_new: true,
            events: vec!["(service web) has started 1 tasks: (task 0123).".to_owned()],
            cause: None,
            verdict: None,
        }
    }

    #[test]
    fn elsewhere_each_change_is_a_line() {
        let expected = "   62.3s  (service web) has started 1 tasks: (task 0123).
   62.3s  IN_PROGRESS: running 2/3, healthy 1/3, pending 1, failed 0
";
        assert_eq!(lines(&view()), expected);
        let quiet = View {
            is_new: false,
            events: Vec::new(),
            ..view()
        };
        assert_eq!(lines(&quiet), "");
        assert_eq!(json_lines(&target(), &quiet), "");
    }

    #[test]
    fn a_terminal_has_bars_and_no_line_that_wraps() {
        let mut block = Block::default();
        block.take(&view());
        let expected = "\
web: ecs-svc/7, web:4: IN_PROGRESS
running [####################..........] 2/3
healthy [##########....................] 1/3
1 pending, 0 failed, 1:02 elapsed
   62.3s  (service web) has started 1 tasks: (task
";
        assert_eq!(block.text(&target(), &view(), 50), expected);
        assert_eq!(
            bar("running", Some(0), 0),
            format!("running [{}] 0/0", "#".repeat(30))
        );
        for _ in 0..10 {
            block.take(&view());
        }
        assert_eq!(
            block.text(&target(), &view(), 80).lines().count(),
            4 + EVENTS_SHOWN
        );
    }

    #[test]
    fn json_has_the_names_of_the_api() {
        let cause = Cause {
            what: "task 0123: it broke".to_owned(),
            look: None,
            task: None,
            printed: vec!["app | no such file".to_owned()],
        };
        let end = json_end(Duration::from_secs(9), Outcome::Failed, Some(&cause));
        let end: Value = serde_json::from_str(&end).unwrap_or_default();
        let expected = json!({
            "elapsedSeconds": 9.0, "outcome": "FAILED", "cause": "task 0123: it broke", "lastOutput": ["app | no such file"],
        });
        assert_eq!(end, expected);
        let mut view = view();
        view.cause = Some(cause);
        view.progress.hook = Some("h-1".to_owned());
        let shown: Value = serde_json::from_str(&json_lines(&target(), &view)).unwrap_or_default();
        let expected = json!({
            "elapsedSeconds": 62.3, "serviceDeploymentArn": "arn:x/7", "status": "IN_PROGRESS", "desiredCount": 3, "runningCount": 2,
            "pendingCount": 1, "healthyCount": 1, "failedTasks": 0, "hookId": "h-1", "cause": "task 0123: it broke",
            "events": ["(service web) has started 1 tasks: (task 0123)."],
        });
        assert_eq!(shown, expected);
    }
}
