//! Metric queries with metric math, as `GetMetricData`, alarms and scaling policies have them. The module does no I/O.
//!
//! A [`Plan`] says which samples to read, and computes the results from them.

mod budget;
mod expression;
mod functions;
pub mod search;
#[cfg(test)]
mod tests;
mod tokens;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use quorate_aws::exception::Exception;
use quorate_proto::monitoring::SeriesRange;

use quorate_resources::cloudwatch::{Metric, MetricQuery, MetricStat};
use quorate_services_base::request::validation;

use self::budget::Budget;
use self::expression::Expression;
pub(super) use self::functions::TimeSeries;
use self::functions::{Grid, Value};
use self::search::Search;
use super::metric::{self, MetricId, Samples, Stat};

/// The period of a search that names none, and of an expression that reads no metric.
const PERIOD_DEFAULT_S: i64 = 60;
/// CloudWatch's limit for one request.
const SEARCHES_MAX: usize = 5;
/// CloudWatch's limit for the queries of an alarm.
const SINGLE_QUERIES_MAX: usize = 20;

/// The times and the resolution at which samples are read.
#[derive(Clone, Copy, Default)]
pub struct Window {
    pub start_s: i64,
    pub end_s: i64,
    pub resolution_s: i64,
}

/// The samples of one metric, or of all metrics that a search finds.
struct Input {
    /// `None` for a search.
    id: Option<MetricId>,
    search: String,
    stat: Stat,
    period_s: i64,
    unit: Option<String>,
}

struct Step {
    id: String,
    expression: Expression,
    is_metric: bool,
    is_returned: bool,
}

/// Queries that are known to be valid.
pub struct Plan {
    inputs: Vec<Input>,
    /// Each step comes after the steps that it refers to.
    steps: Vec<Step>,
}

fn error_in(id: &str, why: &str) -> Exception {
    validation(format!("Error in expression '{id}': {why}."))
}

impl Plan {
    pub(super) fn new(queries: &[MetricQuery]) -> Result<Self, Exception> {
        let mut plan = Self {
            inputs: Vec::new(),
            steps: Vec::new(),
        };
        let mut waiting = Vec::new();
        for query in queries {
            if queries.iter().filter(|it| it.id == query.id).count() > 1 {
                return Err(validation(format!(
                    "The Id {} is used more than once.",
                    query.id
                )));
            }
            let mut names = Vec::new();
            let expression = plan.expression_of(query, &mut names)?;
            let step = Step {
                id: query.id.clone(),
                expression,
                is_metric: query.metric_stat.is_some(),
                is_returned: query.return_data != Some(false),
            };
            waiting.push((step, BTreeSet::from_iter(names)));
        }
        // Metrics come first, because `METRICS()` refers to all of them.
        waiting.sort_by_key(|(step, _)| !step.is_metric);
        while !waiting.is_empty() {
            let next = waiting.iter().position(|(_, awaited)| awaited.is_empty());
            let next = next.ok_or_else(|| {
                let missing = waiting.iter().find_map(|(step, names)| {
                    let name = names
                        .iter()
                        .find(|name| queries.iter().all(|it| it.id != **name))?;
                    let why = format!("it refers to {name}, but no query has that Id");
                    Some(error_in(&step.id, &why))
                });
                let cycle = "it depends on queries that refer to each other in a cycle";
                missing.unwrap_or_else(|| error_in(&waiting[0].0.id, cycle))
            })?;
            let (step, _) = waiting.remove(next);
            for (_, awaited) in &mut waiting {
                awaited.remove(&step.id);
            }
            plan.steps.push(step);
        }
        Ok(plan)
    }

    /// Checks an alarm's expression without its other queries, each of which stands for one metric.
    pub fn check_expression(text: &str) -> Result<(), Exception> {
        let own = MetricQuery {
            id: "expression".to_owned(),
            expression: Some(text.to_owned()),
            ..MetricQuery::default()
        };
        let mut names = Vec::new();
        Self::new(&[])?.expression_of(&own, &mut names)?;
        let stat = MetricStat {
            metric: Metric {
                namespace: Some("n".to_owned()),
                metric_name: Some("m".to_owned()),
                dimensions: Vec::new(),
            },
            period: Some(60),
            stat: "Sum".to_owned(),
            unit: None,
        };
        let mut queries = vec![own];
        for name in BTreeSet::from_iter(names)
            .into_iter()
            .chain(["anyOtherMetric".to_owned()])
        {
            queries.push(MetricQuery {
                id: name,
                metric_stat: Some(stat.clone()),
                return_data: Some(false),
                ..MetricQuery::default()
            });
        }
        Self::new(&queries)?.check_cost(1)
    }

    /// The plan of an alarm or a scaling policy. Exactly one query returns data, and its result is one time series.
    pub fn single(queries: &[MetricQuery]) -> Result<Self, Exception> {
        if queries.len() > SINGLE_QUERIES_MAX {
            return Err(validation(format!(
                "There can be at most {SINGLE_QUERIES_MAX} metrics and expressions."
            )));
        }
        let plan = Self::new(queries)?;
        let mut periods = plan
            .inputs
            .iter()
            .map(|it| it.period_s)
            .chain(queries.iter().filter_map(|it| it.period));
        if plan.inputs.is_empty() || periods.any(|it| it != plan.period_s()) {
            return Err(validation(
                "There must be at least one metric, and all queries must have the same Period.",
            ));
        }
        match plan.compute(&|_| Window::default(), &[])?[..] {
            [(_, Value::Series(_))] => Ok(plan),
            [(id, _)] => Err(error_in(
                id,
                "its result must be one time series. Combine several with a function such as SUM",
            )),
            _ => Err(validation(
                "Exactly one element of the metrics list should return data.",
            )),
        }
    }

    fn expression_of(
        &mut self,
        query: &MetricQuery,
        names: &mut Vec<String>,
    ) -> Result<Expression, Exception> {
        match (&query.metric_stat, &query.expression) {
            (Some(stat), None) if query.period.is_none_or(|it| stat.period == Some(it)) => {
                self.inputs.push(Input::of(stat)?);
                Ok(Expression::Input(self.inputs.len() - 1))
            }
            (None, Some(text)) if text.trim_start().starts_with("SELECT ") => Err(error_in(
                &query.id,
                "SQL queries are not supported. Use SEARCH",
            )),
            (None, Some(text)) => {
                let mut expression =
                    Expression::parse(text).map_err(|why| error_in(&query.id, &why))?;
                self.link(query, &mut expression, names)?;
                Ok(expression)
            }
            _ => Err(validation(format!(
                "The query {} needs either MetricStat or Expression. A Period beside MetricStat must be that of MetricStat.",
                query.id
            ))),
        }
    }

    /// Turns the expression's searches into inputs, and collects the ids that it refers to.
    fn link(
        &mut self,
        query: &MetricQuery,
        expression: &mut Expression,
        names: &mut Vec<String>,
    ) -> Result<(), Exception> {
        match expression {
            Expression::Call(name, arguments) if name == "SEARCH" => {
                if self.inputs.iter().filter(|it| it.id.is_none()).count() >= SEARCHES_MAX {
                    return Err(validation(format!(
                        "There can be at most {SEARCHES_MAX} searches."
                    )));
                }
                self.inputs.push(Input::of_search(query, arguments)?);
                *expression = Expression::Input(self.inputs.len() - 1);
            }
            Expression::Name(name) if !["REPEAT", "LINEAR"].contains(&name.as_str()) => {
                names.push(name.clone());
            }
            other => other
                .children()
                .iter_mut()
                .try_for_each(|it| self.link(query, it, names))?,
        }
        Ok(())
    }

    /// The period of the first metric.
    pub fn period_s(&self) -> i64 {
        self.inputs
            .first()
            .map_or(PERIOD_DEFAULT_S, |it| it.period_s)
    }

    /// Whether a sum or a count is among the statistics.
    pub fn counts(&self) -> bool {
        self.inputs.iter().any(|it| it.stat.counts())
    }

    /// The metrics that the queries name.
    pub fn metrics(&self) -> impl Iterator<Item = &MetricId> {
        self.inputs.iter().filter_map(|it| it.id.as_ref())
    }

    /// The samples to read. `window` gives the window for a period.
    pub fn ranges(&self, window: &dyn Fn(i64) -> Window) -> Vec<SeriesRange> {
        let range = |input: &Input| {
            let Window {
                start_s,
                end_s,
                resolution_s,
            } = window(input.period_s);
            SeriesRange {
                key: input.id.as_ref().map(MetricId::key).unwrap_or_default(),
                search: input.search.clone(),
                resolution_s: resolution_s as u32,
                start_s,
                end_s,
            }
        };
        self.inputs.iter().map(range).collect()
    }

    /// The values of a [single](Self::single) plan, by the start of their periods. `samples` answer its ranges.
    pub fn values(&self, window: Window, samples: &[Samples]) -> BTreeMap<i64, f64> {
        match self.compute(&|_| window, samples).unwrap_or_default().pop() {
            Some((_, Value::Series(series))) => series.points,
            _ => BTreeMap::new(),
        }
    }

    /// The time series of each query that returns data, by its id. The flag says that the query's result is an array.
    pub(super) fn results(
        &self,
        window: &dyn Fn(i64) -> Window,
        samples: &[Samples],
    ) -> Result<BTreeMap<&str, (Vec<TimeSeries>, bool)>, Exception> {
        let results = self.compute(window, samples)?.into_iter();
        let series = results.map(|(id, value)| match value {
            Value::Series(one) => Ok((id, (vec![one], false))),
            Value::Array(all) => Ok((id, (all, true))),
            Value::Scalar(_) | Value::Word(_) => Err(error_in(
                id,
                "its result must be a time series. To turn a number into a time series, use TIME_SERIES",
            )),
        });
        series.collect()
    }

    /// Rejects a plan that is too costly to evaluate again and again over this many periods. Each search counts as finding the most
    /// metrics, so that the check holds for any data.
    pub fn check_cost(&self, periods: i64) -> Result<(), Exception> {
        self.evaluate(&|_| Window::default(), None, Budget::stored(periods))
            .map(drop)
    }

    fn compute(
        &self,
        window: &dyn Fn(i64) -> Window,
        samples: &[Samples],
    ) -> Result<Vec<(&str, Value)>, Exception> {
        self.evaluate(window, Some(samples), Budget::EVALUATION)
    }

    fn evaluate(
        &self,
        window: &dyn Fn(i64) -> Window,
        samples: Option<&[Samples]>,
        budget: Budget,
    ) -> Result<Vec<(&str, Value)>, Exception> {
        let mut evaluation = Evaluation {
            plan: self,
            window,
            samples,
            known: BTreeMap::new(),
            budget,
        };
        for step in &self.steps {
            let value = evaluation
                .value(&step.expression)
                .map_err(|why| error_in(&step.id, &why))?;
            evaluation.known.insert(&step.id, value);
        }
        let returned = self.steps.iter().filter(|it| it.is_returned);
        Ok(returned
            .filter_map(|it| evaluation.known.remove_entry(it.id.as_str()))
            .collect())
    }
}

impl Input {
    fn of(stat: &MetricStat) -> Result<Self, Exception> {
        let id = MetricId::of_metric(&stat.metric);
        Ok(Self {
            stat: Stat::parse(&stat.stat)?.check_for(&id)?,
            id: Some(id),
            search: String::new(),
            // The queries of a scaling policy have no period.
            period_s: metric::check_period(stat.period.unwrap_or(PERIOD_DEFAULT_S))?,
            unit: stat.unit.clone(),
        })
    }

    fn of_search(query: &MetricQuery, arguments: &[Expression]) -> Result<Self, Exception> {
        use Expression::{Number, Text};
        let (search, stat, period_s) = match arguments {
            [Text(search), Text(stat)] => (search, stat, query.period.unwrap_or(PERIOD_DEFAULT_S)),
            [Text(search), Text(stat), Number(period_s)] => (search, stat, *period_s as i64),
            _ => {
                return Err(error_in(
                    &query.id,
                    "SEARCH needs a search, a statistic and optionally a period",
                ));
            }
        };
        Search::parse(search)
            .map_err(|why| error_in(&query.id, &format!("the search is invalid: {why}")))?;
        Ok(Self {
            id: None,
            search: search.clone(),
            stat: Stat::parse(stat)?,
            period_s: metric::check_period(period_s)?,
            unit: None,
        })
    }
}

struct Evaluation<'p, 'a> {
    plan: &'p Plan,
    window: &'a dyn Fn(i64) -> Window,
    /// `None` if the plan is only being checked.
    samples: Option<&'a [Samples]>,
    known: BTreeMap<&'p str, Value>,
    budget: Budget,
}

impl Evaluation<'_, '_> {
    fn grid(&self, period_s: i64) -> Grid {
        let Window { start_s, end_s, .. } = (self.window)(period_s);
        Grid {
            start_s,
            end_s,
            period_s,
        }
    }

    fn value(&mut self, expression: &Expression) -> Result<Value, String> {
        match expression {
            Expression::Number(number) => Ok(Value::Scalar(*number)),
            Expression::Text(text) => Ok(Value::Word(text.clone())),
            Expression::Name(name) => {
                let Some(known) = self.known.get(name.as_str()) else {
                    return Ok(Value::Word(name.clone()));
                };
                self.budget.charge_operands(known.series().iter())?;
                Ok(known.clone())
            }
            Expression::Input(place) => self.input(*place),
            Expression::Array(items) => {
                let mut all = Vec::new();
                for item in self.values(items)? {
                    match item {
                        Value::Series(one) => all.push(one),
                        Value::Array(several) => all.extend(several),
                        Value::Scalar(_) | Value::Word(_) => {
                            return Err("an array can hold only time series".to_owned());
                        }
                    }
                }
                Ok(Value::Array(all))
            }
            Expression::Binary(operator, sides) => {
                let left = self.value(&sides[0])?;
                let right = self.value(&sides[1])?;
                self.budget
                    .charge_operands(left.series().iter().chain(right.series()))?;
                functions::apply(*operator, &left, &right)
            }
            Expression::Call(name, arguments) => {
                match (name.as_str(), &self.values(arguments)?[..]) {
                    // The metrics that stand in for a search have no points.
                    ("REMOVE_EMPTY", [all @ Value::Array(_)]) if self.samples.is_none() => {
                        self.budget.charge_operands(all.series().iter())?;
                        Ok(all.clone())
                    }
                    ("METRICS", []) => self.metrics(""),
                    ("METRICS", [Value::Word(part)]) => self.metrics(part),
                    (_, arguments) => {
                        // A function can also make a time series out of numbers.
                        let grid = self.grid(self.plan.period_s());
                        self.budget.charge(1, grid)?;
                        self.budget
                            .charge_operands(arguments.iter().flat_map(Value::series))?;
                        functions::call(name, arguments, grid)
                    }
                }
            }
        }
    }

    fn values(&mut self, expressions: &[Expression]) -> Result<Vec<Value>, String> {
        expressions.iter().map(|it| self.value(it)).collect()
    }

    /// The metrics whose id contains `part`.
    fn metrics(&mut self, part: &str) -> Result<Value, String> {
        let steps = self
            .plan
            .steps
            .iter()
            .filter(|it| it.is_metric && it.id.contains(part));
        let values = steps.filter_map(|it| self.known.get(it.id.as_str()));
        let series = values.flat_map(Value::series);
        self.budget.charge_operands(series.clone())?;
        Ok(Value::Array(series.cloned().collect()))
    }

    fn input(&mut self, place: usize) -> Result<Value, String> {
        let (input, none) = (&self.plan.inputs[place], Samples::default());
        let grid = self.grid(input.period_s);
        let series = |metric: Option<MetricId>, samples: &Samples| {
            let periods = samples.periods(grid.start_s, grid.period_s, input.unit.as_deref());
            let points = periods
                .iter()
                .filter_map(|it| Some((it.time_s, input.stat.of(it)?)));
            TimeSeries {
                metric: metric.map(Arc::new),
                grid,
                points: points.collect(),
            }
        };
        let samples = self.samples.map(|all| all.get(place).unwrap_or(&none));
        match (&input.id, samples) {
            (Some(id), _) => {
                self.budget.charge(1, grid)?;
                Ok(Value::Series(series(
                    Some(id.clone()),
                    samples.unwrap_or(&none),
                )))
            }
            (None, Some(samples)) => {
                self.budget.charge(samples.matches.len(), grid)?;
                let found = samples.matches.iter();
                Ok(Value::Array(
                    found
                        .map(|(key, it)| series(serde_json::from_str(key).ok(), it))
                        .collect(),
                ))
            }
            (None, None) => {
                self.budget.charge(search::MATCHES_MAX, grid)?;
                Ok(Value::Array(vec![series(None, &none); search::MATCHES_MAX]))
            }
        }
    }
}
