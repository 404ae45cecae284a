//! Renders a verdict as JUnit XML for CI systems. Each invariant is a test case.

use std::fmt::Write as _;

use quorate_judge::{InvariantResult, Verdict};

use super::svg::escape;

pub(super) fn render(verdict: &Verdict) -> String {
    let name = escape(&verdict.about.name);
    let broken = verdict.rulings.iter().filter(|one| one.broken > 0).count();
    let unseen = verdict.rulings.iter().filter(|one| is_unseen(one)).count();
    let mut xml = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n");
    let (count, time) = (verdict.rulings.len(), verdict.lasted_s);
    let _ = writeln!(
        xml,
        "<testsuite name=\"quorate-chaos {name}\" tests=\"{count}\" failures=\"{broken}\" skipped=\"{unseen}\" time=\"{time:.3}\">"
    );
    for ruling in &verdict.rulings {
        let _ = write!(
            xml,
            "  <testcase classname=\"{name}\" name=\"{}\"",
            escape(ruling.name)
        );
        if let Some(first) = ruling.findings.first() {
            let (message, again) = (escape(&first.to_string()), escape(&verdict.about.repeat));
            let _ = write!(
                xml,
                "><failure message=\"{message}\">To repeat the run: {again}</failure></testcase>"
            );
        } else if is_unseen(ruling) {
            let why = if ruling.lacks_hosts {
                "the containers on the hosts were not checked"
            } else {
                "the run had no events to check"
            };
            let _ = write!(xml, "><skipped message=\"{why}\"/></testcase>");
        } else {
            xml.push_str("/>");
        }
        xml.push('\n');
    }
    xml.push_str("</testsuite>\n");
    xml
}

fn is_unseen(ruling: &InvariantResult) -> bool {
    matches!(ruling.word(), "not seen" | "in part")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_judge::Checker;
    use quorate_judge::invariants::Violation;

    use super::*;

    #[test]
    fn a_violation_is_a_failed_test_case() {
        let mut verdict = Checker::default().close();
        let ruling = &mut verdict.rulings[0];
        ruling.broken = 1;
        ruling.findings.push(Violation {
            invariant: ruling.name,
            at: Duration::from_secs(3),
            node: None,
            what: "a < b".into(),
        });
        let xml = render(&verdict);
        assert!(xml.contains("failures=\"1\""), "{xml}");
        assert!(
            xml.contains("I1 durability broken at 3.000 s: a &lt; b"),
            "{xml}"
        );
        assert!(xml.contains("the run had no events to check"), "{xml}");
    }
}
