//! Renders the HTML report: a summary, a timeline, and tables of the invariants and faults. The page loads no external resources.

use std::fmt::Write as _;

use jiff::Timestamp;
use quorate_judge::{InvariantResult, Verdict};

use super::chart_data::{ChartData, Fault, quantile};
use super::failure::is_of_run;
use super::svg::escape;
use super::timeline::{self, clock};

const STYLE: &str = include_str!("style.css");

/// The most faults listed in the table. A long run has thousands.
const FAULTS_LISTED: usize = 200;

pub(super) fn render(verdict: &Verdict, chart_data: &ChartData) -> String {
    let name = escape(&verdict.about.name);
    let is_kept = verdict.is_kept();
    let mut broken = verdict.rulings.iter().filter(|ruling| ruling.broken > 0);
    let (class, word) = if is_kept && verdict.lacks_hosts() {
        ("unseen", "no violations, containers not checked")
    } else if is_kept {
        ("kept", "all invariants held")
    } else if broken.all(is_of_run) {
        ("broken", "the run failed")
    } else {
        ("broken", "invariants broken")
    };
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n<meta name=\"color-scheme\" content=\"light dark\">\n\
         <title>{name}: {word}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n\
         <header><h1>{name}</h1><span class=\"badge {class}\">{word}</span></header>\n"
    );
    page.push_str(&about(verdict));
    page.push_str(&figures(verdict, chart_data));
    if !is_kept {
        page.push_str(&first_broken(verdict, chart_data));
    }
    page.push_str("<h2>Timeline</h2>\n");
    page.push_str(LEGEND);
    page.push_str(&timeline::render(chart_data, verdict));
    page.push_str(&invariants(verdict));
    page.push_str(&faults(&chart_data.faults));
    page.push_str("</body>\n</html>\n");
    page
}

const LEGEND: &str = "<p class=\"legend\"><span><i class=\"succeeded\"></i>succeeded</span><span><i class=\"refused\"></i>refused</span>\
    <span><i class=\"failed\"></i>failed or unanswered</span><span><i class=\"half\"></i>median latency</span>\
    <span><i class=\"most\"></i>99th percentile latency</span><span><i class=\"running\"></i>running service tasks</span>\
    <span><i class=\"desired\"></i>desired tasks</span><span><i class=\"leader\"></i>leader (one colour per term)</span>\
    <span><i class=\"down\"></i>down</span><span><i class=\"fault\"></i>fault</span></p>\n";

fn about(verdict: &Verdict) -> String {
    let about = &verdict.about;
    let began = i64::try_from(about.began_at).ok();
    let began = began.and_then(|seconds| Timestamp::from_second(seconds).ok());
    let began = began.map_or_else(String::new, |moment| {
        format!("{}, ", moment.strftime("%Y-%m-%d %H:%M UTC"))
    });
    let lasted = clock(verdict.lasted_s as u64);
    let (nodes, agents, seed) = (about.nodes, about.agents, about.seed);
    format!(
        "<p class=\"about\">{began}{lasted} long, {nodes} nodes, {agents} agents, seed {seed}. To repeat the run: <code>{}</code></p>\n",
        escape(&about.repeat)
    )
}

/// Renders the summary tiles at the top of the page.
fn figures(verdict: &Verdict, chart_data: &ChartData) -> String {
    let counts = &verdict.counts;
    let lost = counts.failed + counts.not_sent + counts.unanswered;
    let share = 100.0 * lost as f64 / counts.calls.max(1) as f64;
    let faults: u64 = counts.faults.values().sum();
    let kinds = counts
        .faults
        .iter()
        .map(|(kind, count)| format!("{count} {kind}"));
    let kinds: Vec<String> = kinds.collect();
    let seen = verdict.rulings.iter().filter(|one| one.looked > 0).count();
    let broken = verdict.rulings.iter().filter(|one| one.broken > 0).count();
    let tiles = [
        (
            "calls",
            grouped(counts.calls),
            format!(
                "{:.0} per second",
                counts.calls as f64 / verdict.lasted_s.max(1.0)
            ),
        ),
        (
            "failed or unanswered",
            format!("{share:.1} %"),
            format!("{} calls", grouped(lost)),
        ),
        (
            "median latency",
            millis(quantile(&chart_data.latencies_us, 50)),
            format!(
                "99th percentile: {}",
                millis(quantile(&chart_data.latencies_us, 99))
            ),
        ),
        ("faults", grouped(faults), kinds.join(", ")),
        (
            "containers",
            grouped(counts.containers),
            "started on the hosts".to_owned(),
        ),
        (
            "invariants held",
            format!("{} of {seen}", seen - broken.min(seen)),
            "of those that the run exercised".to_owned(),
        ),
    ];
    let mut html = String::from("<dl class=\"figures\">\n");
    for (name, figure, more) in tiles {
        let _ = writeln!(
            html,
            "<div><dt>{name}</dt><dd>{figure}</dd><dd class=\"more\">{}</dd></div>",
            escape(&more)
        );
    }
    html.push_str("</dl>\n");
    html
}

fn first_broken(verdict: &Verdict, chart_data: &ChartData) -> String {
    let Some(first) = verdict.first_broken() else {
        return String::new();
    };
    let mut html = format!(
        "<section class=\"first\"><h2>First failure</h2>\n<p>{}</p>\n<table class=\"around\">\n",
        escape(&first.to_string())
    );
    let mut was_before = true;
    for (at_us, text, is_before) in chart_data.around.lines() {
        let class = if was_before && !is_before {
            " class=\"after\""
        } else {
            ""
        };
        was_before = is_before;
        let _ = writeln!(
            html,
            "<tr{class}><td>{:.3}</td><td>{}</td></tr>",
            at_us as f64 / 1e6,
            escape(text)
        );
    }
    html.push_str("</table></section>\n");
    html
}

fn invariants(verdict: &Verdict) -> String {
    let mut html = String::from(
        "<h2>Invariants</h2>\n<table class=\"invariants\">\n<thead><tr><th></th><th>invariant</th><th>description</th><th class=\"number\">checks</th></tr></thead>\n",
    );
    for ruling in &verdict.rulings {
        let InvariantResult {
            name,
            says,
            leaves_out,
            looked,
            passed_over,
            lacks_hosts,
            broken,
            findings,
        } = ruling;
        let word = ruling.word();
        let class = match word {
            "kept" | "broken" => word,
            _ => "unseen",
        };
        let _ = writeln!(
            html,
            "<tr><td><span class=\"badge {class}\">{word}</span></td><td class=\"name\">{}</td><td>{}<small>Not checked: {}</small>",
            escape(name),
            escape(says),
            escape(leaves_out)
        );
        if *lacks_hosts {
            html.push_str("<small>The containers on the hosts were not checked</small>");
        }
        if *broken > 0 {
            let _ = write!(
                html,
                "<details><summary>violations ({})</summary><ul>",
                grouped(*broken)
            );
            for finding in findings {
                let _ = write!(html, "<li>{}</li>", escape(&finding.to_string()));
            }
            html.push_str("</ul></details>");
        }
        let _ = write!(html, "</td><td class=\"number\">{}", grouped(*looked));
        if *passed_over > 0 {
            let _ = write!(html, "<small>and {} skipped</small>", grouped(*passed_over));
        }
        html.push_str("</td></tr>\n");
    }
    html.push_str("</table>\n");
    html
}

fn faults(faults: &[Fault]) -> String {
    if faults.is_empty() {
        return String::new();
    }
    let mut html = String::from(
        "<h2>Faults</h2>\n<table class=\"faults\">\n<thead><tr><th class=\"number\">start</th><th>fault</th><th>members</th><th class=\"number\">duration</th><th>measured effect</th></tr></thead>\n",
    );
    for fault in faults.iter().take(FAULTS_LISTED) {
        let lasted = match fault.to_us {
            u64::MAX => "to the end".to_owned(),
            to_us => format!("{:.1} s", (to_us - fault.from_us) as f64 / 1e6),
        };
        let _ = writeln!(
            html,
            "<tr><td class=\"number\">{}</td><td class=\"name\">{}<small>{}</small></td><td>{}</td><td class=\"number\">{lasted}</td><td>{}</td></tr>",
            clock(fault.from_us / 1_000_000),
            escape(&fault.action),
            escape(&fault.parameters),
            escape(&fault.targets.join(" ")),
            escape(fault.evidence.as_deref().unwrap_or("nothing"))
        );
    }
    html.push_str("</table>\n");
    if faults.len() > FAULTS_LISTED {
        let _ = writeln!(
            html,
            "<p>{} more faults are listed in history.jsonl.</p>",
            faults.len() - FAULTS_LISTED
        );
    }
    html
}

/// Formats a number with thousands separators.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn millis(us: u32) -> String {
    match us {
        0..10_000 => format!("{:.1} ms", f64::from(us) / 1e3),
        10_000..1_000_000 => format!("{} ms", us / 1000),
        _ => format!("{:.1} s", f64::from(us) / 1e6),
    }
}

#[cfg(test)]
mod tests {
    use quorate_judge::Checker;

    use super::*;

    #[test]
    fn numbers_are_written_for_people() {
        assert_eq!(
            [0, 999, 1000, 1_234_567].map(grouped),
            ["0", "999", "1,000", "1,234,567"]
        );
        assert_eq!(
            [900, 45_000, 2_500_000].map(millis),
            ["0.9 ms", "45 ms", "2.5 s"]
        );
    }

    #[test]
    fn the_page_loads_no_external_resources() {
        let verdict = Checker::default().close();
        let page = render(&verdict, &ChartData::new(&verdict).finish());
        for outside in ["http:", "https:", "src=", "<link", "@import", "url("] {
            assert!(!page.contains(outside), "{outside}");
        }
        assert!(page.contains("prefers-color-scheme"));
    }
}
