//! Draws the report's timeline as SVG: faults, calls, latencies, service tasks, and a lane for each member, all on one time axis.

use quorate_judge::Verdict;
use quorate_judge::history::Phase;

use super::chart_data::{Bucket, ChartData, Fault};
use super::svg::{Area, Layer, Svg};

/// The timeline's width, chosen to fit a window of 1280 pixels.
const WIDTH: f64 = 1184.0;
/// The left margin, for lane names and axis labels.
const LEFT: f64 = 100.0;
const RIGHT: f64 = 4.0;
const CHART: f64 = 76.0;
const LANE: f64 = 16.0;
const GAP: f64 = 22.0;
/// The most rows used for overlapping faults. Further faults share the last row.
const FAULT_ROWS: usize = 4;
/// The number of colours that Raft terms cycle through.
const TERM_COLOURS: u64 = 6;
/// The bottom of the logarithmic latency axis.
const LATENCY_LEAST_US: f64 = 1000.0;
const LATENCY_DECADES: f64 = 4.0;
/// The approximate width of a character, in pixels.
const LETTER: f64 = 6.2;

/// Renders the timeline as an `<svg>` element.
pub(super) fn render(chart_data: &ChartData, verdict: &Verdict) -> String {
    let mut timeline = Timeline {
        chart_data,
        svg: Svg::default(),
        y: 0.0,
    };
    timeline.axis();
    timeline.faults();
    let (top, layer) = (timeline.y, timeline.svg.layer());
    timeline.calls();
    timeline.latencies();
    timeline.services();
    timeline.bands(top, layer);
    timeline.nodes(verdict.about.nodes);
    timeline.agents(verdict.about.agents);
    if let Some(broken) = verdict.first_broken() {
        let x = timeline.x(u64::try_from(broken.at.as_micros()).unwrap_or(u64::MAX));
        timeline.svg.line("broken", (x, 16.0), (x, timeline.y));
    }
    let height = timeline.y + 4.0;
    timeline.svg.finish(WIDTH, height, "the run over time")
}

struct Timeline<'a> {
    chart_data: &'a ChartData,
    svg: Svg,
    /// The vertical position of the next row.
    y: f64,
}

impl Timeline<'_> {
    fn x(&self, at_us: u64) -> f64 {
        let part = at_us.min(self.chart_data.length_us) as f64 / self.chart_data.length_us as f64;
        LEFT + part * (WIDTH - LEFT - RIGHT)
    }

    /// The rectangle for a time interval in the row at `y`.
    fn span(&self, (from_us, to_us): (u64, u64), y: f64, height: f64) -> Area {
        let x = self.x(from_us);
        // A minimum width keeps very short intervals visible.
        let width = (self.x(to_us) - x).max(1.5);
        Area {
            x,
            y,
            width,
            height,
        }
    }

    fn axis(&mut self) {
        let seconds = self.chart_data.length_us / 1_000_000;
        let steps = [
            1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 14_400,
        ];
        let step = steps
            .into_iter()
            .find(|step| seconds / step <= 12)
            .unwrap_or(86_400);
        for second in (0..=seconds).step_by(usize::try_from(step).unwrap_or(1)) {
            let x = self.x(second * 1_000_000);
            self.svg.write("tick", (x, 10.0), &clock(second));
        }
        self.y = 18.0;
        self.label("phase", 0.0);
        let ends = self.chart_data.phases.iter().skip(1).map(|(at, _)| *at);
        let ends = ends.chain([self.chart_data.length_us]);
        for ((from_us, phase), to_us) in self.chart_data.phases.iter().zip(ends) {
            let area = self.span((*from_us, to_us), self.y, LANE - 4.0);
            let name = match phase {
                Phase::Steady => "steady",
                Phase::Faults => "faults",
                Phase::Recovery => "recovery",
                Phase::AtRest => "at rest",
            };
            self.svg
                .rect(&format!("phase {}", name.replace(' ', "-")), area, name);
            self.inside(area, name);
        }
        self.y += LANE + 2.0;
    }

    /// Writes a label inside a bar, if it fits.
    fn inside(&mut self, area: Area, text: &str) {
        if text.len() as f64 * LETTER + 8.0 < area.width {
            self.svg
                .write("inside", (area.x + 4.0, area.y + area.height - 2.5), text);
        }
    }

    fn label(&mut self, text: &str, below: f64) {
        self.svg.write("lane", (0.0, self.y + below + 10.0), text);
    }

    fn faults(&mut self) {
        if self.chart_data.faults.is_empty() {
            return;
        }
        self.label("faults", 0.0);
        let mut free_from = [0_u64; FAULT_ROWS];
        let mut rows = 0;
        for fault in &self.chart_data.faults {
            let row = free_from.iter().position(|free| *free <= fault.from_us);
            let row = row.unwrap_or(FAULT_ROWS - 1);
            free_from[row] = free_from[row].max(fault.to_us);
            rows = rows.max(row + 1);
            let area = self.span(
                (fault.from_us, fault.to_us),
                self.y + row as f64 * LANE,
                LANE - 3.0,
            );
            self.svg.rect("fault", area, &tooltip(fault));
            self.inside(area, &fault.action);
        }
        self.y += rows as f64 * LANE + 4.0;
    }

    /// Draws the calls per second, stacked by outcome.
    fn calls(&mut self) {
        let per_second = 1e6 / self.chart_data.bucket_us as f64;
        let all = |bucket: &Bucket| {
            f64::from(bucket.succeeded + bucket.refused + bucket.failed) * per_second
        };
        let most = self.chart_data.buckets.iter().map(all).fold(1.0, f64::max);
        let top = round_up(most);
        let base = self.chart(
            "calls/s",
            &[(top, number(top)), (0.0, "0".into())],
            |value| value / top,
        );
        for (place, bucket) in self.chart_data.buckets.iter().enumerate() {
            let from_us = place as u64 * self.chart_data.bucket_us;
            let area = self.span((from_us, from_us + self.chart_data.bucket_us), 0.0, 0.0);
            let title = format!(
                "{}: {} succeeded, {} refused, {} failed or unanswered",
                clock(from_us / 1_000_000),
                bucket.succeeded,
                bucket.refused,
                bucket.failed
            );
            let mut y = base;
            for (class, count) in [
                ("succeeded", bucket.succeeded),
                ("refused", bucket.refused),
                ("failed", bucket.failed),
            ] {
                let height = f64::from(count) * per_second / top * CHART;
                if count > 0 {
                    y -= height;
                    let width = (area.width - 0.6).max(0.6);
                    self.svg.rect(
                        class,
                        Area {
                            y,
                            height,
                            width,
                            ..area
                        },
                        &title,
                    );
                }
            }
        }
    }

    /// Draws the median and 99th percentile latencies.
    fn latencies(&mut self) {
        let part =
            |us: f64| (us.max(LATENCY_LEAST_US) / LATENCY_LEAST_US).log10() / LATENCY_DECADES;
        let marks = [
            (1e7, "10 s"),
            (1e6, "1 s"),
            (1e5, "100 ms"),
            (1e4, "10 ms"),
            (1e3, "1 ms"),
        ];
        let marks = marks.map(|(us, text)| (us, text.to_owned()));
        let base = self.chart("latency", &marks, part);
        let (chart_data, half) = (self.chart_data, self.chart_data.bucket_us / 2);
        for (class, of) in [
            ("most", (|bucket| bucket.p99_us) as fn(&Bucket) -> u32),
            ("half", |bucket| bucket.p50_us),
        ] {
            let points = chart_data
                .buckets
                .iter()
                .enumerate()
                .map(|(place, bucket)| {
                    let x = self.x(place as u64 * chart_data.bucket_us + half);
                    let y = base - part(f64::from(of(bucket))).min(1.0) * CHART;
                    (bucket.succeeded > 0).then_some((x, y))
                });
            let points: Vec<_> = points.collect();
            self.svg.path(class, points.into_iter());
        }
    }

    /// Draws the desired and running task counts, summed over all services.
    fn services(&mut self) {
        let chart_data = self.chart_data;
        let most = chart_data
            .services
            .iter()
            .map(|(_, desired, running)| *desired.max(running))
            .max();
        let Some(most) = most.filter(|most| *most > 0) else {
            return;
        };
        let top = round_up(most as f64);
        let base = self.chart("tasks", &[(top, number(top)), (0.0, "0".into())], |value| {
            value / top
        });
        let ends = chart_data
            .services
            .iter()
            .skip(1)
            .map(|(at, ..)| *at)
            .chain([chart_data.length_us]);
        let steps: Vec<_> = chart_data.services.iter().zip(ends).collect();
        for ((from_us, desired, running), to_us) in &steps {
            let height = *running as f64 / top * CHART;
            let area = self.span((*from_us, *to_us), base - height, height);
            let title = format!(
                "{}: {running} running, {desired} desired",
                clock(from_us / 1_000_000)
            );
            self.svg.rect("running", area, &title);
        }
        let corners = steps.iter().flat_map(|((from_us, desired, _), to_us)| {
            let y = base - *desired as f64 / top * CHART;
            [Some((self.x(*from_us), y)), Some((self.x(*to_us), y))]
        });
        let corners: Vec<_> = corners.collect();
        self.svg.path("desired", corners.into_iter());
    }

    /// Draws a chart's name, axis labels and grid lines. Returns the vertical position of its baseline.
    fn chart(&mut self, name: &str, marks: &[(f64, String)], part: impl Fn(f64) -> f64) -> f64 {
        self.y += GAP - 10.0;
        let base = self.y + CHART;
        for (value, text) in marks {
            let y = base - part(*value) * CHART;
            self.svg.line("grid", (LEFT, y), (WIDTH - RIGHT, y));
            self.svg.write("scale", (LEFT - 6.0, y + 3.5), text);
        }
        self.svg.write("lane", (0.0, self.y + 10.0), name);
        self.y = base + 4.0;
        base
    }

    /// Shades the background of the charts wherever a fault is active.
    fn bands(&mut self, top: f64, layer: Layer) {
        let mut bands = Svg::default();
        for fault in &self.chart_data.faults {
            let area = self.span((fault.from_us, fault.to_us), top, self.y - top);
            bands.rect("band", area, "");
        }
        self.svg.insert_at(layer, bands);
        self.y += GAP - 8.0;
    }

    fn nodes(&mut self, count: u32) {
        for node in 1..=u64::from(count) {
            let name = format!("n{node}");
            self.lane(&name);
            let leader_terms = self
                .chart_data
                .leader_terms
                .iter()
                .filter(|leader_term| leader_term.node == node);
            for leader_term in leader_terms {
                let area = self.span((leader_term.from_us, leader_term.to_us), self.y, LANE - 4.0);
                let class = format!("leader term{}", leader_term.term % TERM_COLOURS);
                self.svg.rect(
                    &class,
                    area,
                    &format!("n{node} leads term {}", leader_term.term),
                );
                self.inside(area, &format!("term {}", leader_term.term));
            }
            self.hits(&name);
            self.y += LANE + 2.0;
        }
    }

    fn agents(&mut self, count: u32) {
        self.y += 6.0;
        let chart_data = self.chart_data;
        let all = chart_data
            .containers
            .values()
            .flatten()
            .map(|(_, count)| *count);
        let most = f64::from(all.max().unwrap_or(1).max(1));
        for host in 1..=count {
            let name = format!("a{host}");
            self.lane(&name);
            let steps = chart_data
                .containers
                .get(&host)
                .map_or(&[][..], Vec::as_slice);
            let ends = steps
                .iter()
                .skip(1)
                .map(|(at, _)| *at)
                .chain([chart_data.length_us]);
            for ((from_us, count), to_us) in steps.iter().zip(ends) {
                let height = f64::from(*count) / most * (LANE - 5.0);
                let area = self.span((*from_us, to_us), self.y + LANE - 4.0 - height, height);
                // Use the exact width, because the minimum width would exaggerate a series of short intervals.
                let width = self.x(to_us) - area.x;
                self.svg.rect(
                    "containers",
                    Area { width, ..area },
                    &format!("{count} containers run on a{host}"),
                );
            }
            self.hits(&name);
            self.y += LANE + 2.0;
        }
    }

    /// Draws the background of a member's lane, which shows when the member was up or down.
    fn lane(&mut self, name: &str) {
        self.label(name, 0.0);
        let whole = self.span((0, self.chart_data.length_us), self.y, LANE - 4.0);
        self.svg.rect("alive", whole, "");
        for down in self
            .chart_data
            .down
            .get(name)
            .map_or(&[][..], Vec::as_slice)
        {
            let area = self.span(*down, self.y, LANE - 4.0);
            self.svg.rect("down", area, &format!("{name} is down"));
        }
    }

    /// Marks a member's faults under its lane.
    fn hits(&mut self, name: &str) {
        let hit = self.chart_data.faults.iter();
        for fault in hit.filter(|fault| fault.targets.iter().any(|target| target == name)) {
            let area = self.span((fault.from_us, fault.to_us), self.y + LANE - 4.0, 3.0);
            self.svg.rect("fault", area, &tooltip(fault));
        }
    }
}

fn tooltip(fault: &Fault) -> String {
    let evidence = fault
        .evidence
        .as_deref()
        .unwrap_or("no effect was measured");
    format!(
        "{} at {}: {} ({evidence})",
        fault.action,
        fault.targets.join(", "),
        fault.parameters
    )
}

/// Formats seconds as `m:ss` or `h:mm:ss`.
pub(super) fn clock(seconds: u64) -> String {
    match seconds / 3600 {
        0 => format!("{}:{:02}", seconds / 60, seconds % 60),
        hours => format!("{hours}:{:02}:{:02}", seconds / 60 % 60, seconds % 60),
    }
}

/// Rounds up to 1, 2 or 5 times a power of ten, for a readable axis.
fn round_up(value: f64) -> f64 {
    let decade = 10_f64.powf(value.log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].into_iter();
    let fitting = steps.map(|step| step * decade).find(|step| *step >= value);
    fitting.unwrap_or(10.0 * decade)
}

fn number(value: f64) -> String {
    format!("{value:.0}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scales_and_clocks_can_be_read() {
        assert_eq!(
            [1.0, 1.2, 73.0, 100.0, 101.0].map(round_up),
            [1.0, 2.0, 100.0, 100.0, 200.0]
        );
        assert_eq!([9, 70, 3700].map(clock), ["0:09", "1:10", "1:01:40"]);
    }
}
