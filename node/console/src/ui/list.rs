//! Tables that can be filtered, sorted and paged. Their state is in the URL.

use std::cmp::Ordering;

use maud::{Markup, html};
use quorate_presentation::{Cell, ToCell, bytes, short};

use super::format::{amount, visible};
use super::widgets::{Tone, badge, card, gauge, hidden, moment, resource};
use crate::context::{Context, ITEMS_MAX};
use crate::url::Url;

pub(crate) const PAGE_ROWS: usize = 50;
/// The most characters in a cell. It bounds the size of a page that is full of long texts.
pub(crate) const CHARACTERS_MAX: usize = 500;

/// How a column shows and orders its value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Text,
    /// Long text that wraps.
    Prose,
    /// An id, an address or an expression.
    Code,
    /// An ARN. Its last part is shown, as a link if the resource has a page.
    Arn,
    Number,
    /// A size in bytes.
    Bytes,
    Percent,
    /// Seconds since 1970.
    Time,
    /// A status badge, sorted by severity.
    Status,
}

struct Column {
    title: &'static str,
    kind: Kind,
    /// The column's cell in each row.
    cells: Vec<Cell>,
}

/// Builds the columns of a list, with a row for each item.
pub(crate) struct Columns<'a, T> {
    items: &'a [T],
    columns: Vec<Column>,
    links: Vec<Option<String>>,
}

impl<'a, T> Columns<'a, T> {
    pub(crate) fn of(items: &'a [T]) -> Self {
        Self {
            items,
            columns: Vec::new(),
            links: vec![None; items.len()],
        }
    }

    pub(crate) fn with<C: ToCell>(
        mut self,
        title: &'static str,
        kind: Kind,
        value: impl Fn(&'a T) -> C,
    ) -> Self {
        let mut cells = Vec::with_capacity(self.items.len());
        for item in self.items {
            cells.push(value(item).to_cell());
        }
        self.columns.push(Column { title, kind, cells });
        self
    }

    /// Makes each row's first cell a link.
    pub(crate) fn link<L: Into<Option<String>>>(mut self, link: impl Fn(&'a T) -> L) -> Self {
        self.links = self.items.iter().map(|item| link(item).into()).collect();
        self
    }
}

pub(crate) struct List<'a> {
    cx: &'a Context,
    title: &'a str,
    /// The prefix of this list's URL parameters, for pages with several lists.
    prefix: &'a str,
    columns: Vec<Column>,
    /// Each row's link, if it has one.
    links: Vec<Option<String>>,
    default_sort: &'a str,
    /// How many of the leading columns are sortable.
    sortable: usize,
    tools: Markup,
}

impl<'a> List<'a> {
    pub(crate) fn new<T>(
        cx: &'a Context,
        title: &'a str,
        Columns { columns, links, .. }: Columns<'_, T>,
    ) -> Self {
        Self {
            cx,
            title,
            prefix: "",
            sortable: columns.len(),
            columns,
            links,
            default_sort: "",
            tools: Markup::default(),
        }
    }

    pub(crate) fn prefix(self, prefix: &'a str) -> Self {
        Self { prefix, ..self }
    }

    /// Sets the default order: a column's title in lower case, with a leading `-` for descending. Without it, rows keep their order.
    pub(crate) fn sorted(self, default_sort: &'a str) -> Self {
        Self {
            default_sort,
            ..self
        }
    }

    pub(crate) fn sortable(self, sortable: usize) -> Self {
        Self { sortable, ..self }
    }

    pub(crate) fn tools(self, tools: Markup) -> Self {
        Self { tools, ..self }
    }

    fn name(&self, param: &str) -> String {
        format!("{}{param}", self.prefix)
    }

    pub(crate) fn filter(&self) -> &str {
        self.cx.param(&self.name("q")).trim()
    }

    /// The key of the sorted column, and whether the order is descending.
    pub(crate) fn sort(&self) -> (&str, bool) {
        let is_known = |sort: &&str| {
            self.columns[..self.sortable]
                .iter()
                .any(|column| key(column) == split(sort).0)
        };
        split(
            Some(self.cx.param(&self.name("sort")))
                .filter(is_known)
                .unwrap_or(self.default_sort),
        )
    }

    pub(crate) fn offset(&self) -> usize {
        let page: u32 = self.cx.param(&self.name("page")).parse().unwrap_or(1);
        (page.max(1) as usize - 1) * PAGE_ROWS
    }

    /// The indexes of the current page's rows, and the number of rows that match the filter.
    pub(crate) fn select(&self) -> (Vec<usize>, usize) {
        let (filter, (sort, is_descending)) = (self.filter().to_lowercase(), self.sort());
        let mut rows: Vec<usize> = (0..self.links.len()).collect();
        if !filter.is_empty() {
            rows.retain(|row| {
                self.columns
                    .iter()
                    .any(|column| searched(*row, column).to_lowercase().contains(&filter))
            });
        }
        if let Some(column) = self.columns.iter().find(|column| key(column) == sort) {
            let mut keyed: Vec<_> = rows
                .into_iter()
                .map(|row| (sort_key(row, column), row))
                .collect();
            keyed.sort_by(|(a, _), (b, _)| {
                if is_descending {
                    compare(b, a)
                } else {
                    compare(a, b)
                }
            });
            rows = keyed.into_iter().map(|(_, row)| row).collect();
        }
        let total = rows.len();
        (
            rows.into_iter()
                .skip(self.offset())
                .take(PAGE_ROWS)
                .collect(),
            total,
        )
    }

    /// Renders a list whose rows are all known. `empty` is shown if there are no rows.
    pub(crate) fn show(&self, empty: impl maud::Render) -> Markup {
        let (page, total) = self.select();
        self.render(&page, total, empty)
    }

    /// Like [`Self::show`], for the result of [`Context::read_all`], which may be incomplete.
    pub(crate) fn show_read(&self, empty: impl maud::Render) -> Markup {
        html! { (cut_short(self.links.len())) (self.show(empty)) }
    }

    /// Shows a list whose rows are already those of the current page.
    pub(crate) fn show_page(&self, total: usize, empty: impl maud::Render) -> Markup {
        self.render(&Vec::from_iter(0..self.links.len()), total, empty)
    }

    fn render(&self, rows: &[usize], total: usize, empty: impl maud::Render) -> Markup {
        let (here, is_empty) = (
            self.cx.here().without(&self.name("page")),
            total == 0 && self.filter().is_empty(),
        );
        let tools = html! {
            (self.tools)
            @if !is_empty { form.filter action=(here.path()) data-filter {
                (hidden(&here.clone().without(&self.name("q"))))
                input type="search" name=(self.name("q")) value=(self.filter()) maxlength="255" placeholder="Filter" aria-label={ "Filter: " (self.title) };
            } }
        };
        let body = html! {
            @if is_empty { div.empty { (empty) } }
            @else if total == 0 { p.empty { "Nothing matches the filter." } }
            @else {
                div.scroll { table {
                    thead { tr { @for (place, column) in self.columns.iter().enumerate() { (self.heading(&here, column, place < self.sortable)) } } }
                    tbody { @for row in rows { (self.row(*row)) } }
                } }
                @if total > PAGE_ROWS || self.offset() > 0 { (self.pager(&here, rows.len(), total)) }
            }
        };
        card(self.title, tools, body)
    }

    fn heading(&self, here: &Url, column: &Column, is_sortable: bool) -> Markup {
        let (key, (sort, is_descending)) = (key(column), self.sort());
        let order = (key == sort).then_some(if is_descending {
            "descending"
        } else {
            "ascending"
        });
        let next = if order == Some("ascending") {
            format!("-{key}")
        } else {
            key
        };
        html! { th.number[column.kind == Kind::Number] scope="col" aria-sort=[order] {
            @if is_sortable { a href=(here.clone().with(&self.name("sort"), next)) { (column.title) } } @else { (column.title) }
        } }
    }

    fn row(&self, row: usize) -> Markup {
        html! { tr { @for (place, column) in self.columns.iter().enumerate() {
            @let cell = cell(self.cx, row, column);
            td.number[column.kind == Kind::Number].prose[column.kind == Kind::Prose].code[column.kind == Kind::Code] {
                @if let Some(link) = self.links[row].as_ref().filter(|_| place == 0) { a href=(link) { (cell) } } @else { (cell) }
            }
        } } }
    }

    fn pager(&self, here: &Url, shown: usize, total: usize) -> Markup {
        let (offset, to) = (self.offset(), |page: usize| {
            here.clone().with(&self.name("page"), page.to_string())
        });
        html! { footer {
            span { @if shown > 0 { (amount((offset + 1) as f64)) "–" (amount((offset + shown) as f64)) } @else { "None" } " of " (amount(total as f64)) }
            @if offset > 0 { a.button href=(to((offset / PAGE_ROWS).min(total.div_ceil(PAGE_ROWS)))) rel="prev" { "Previous" } }
            @if offset + PAGE_ROWS < total { a.button href=(to(offset / PAGE_ROWS + 2)) rel="next" { "Next" } }
        } }
    }
}

/// A note that the list is truncated, if `count` has reached the limit.
pub(crate) fn cut_short(count: usize) -> Markup {
    html! { @if count >= ITEMS_MAX { p.hint { "Only the first " (amount(count as f64)) " are listed. The CLI lists all." } } }
}

fn key(column: &Column) -> String {
    column.title.to_lowercase()
}

fn split(sort: &str) -> (&str, bool) {
    sort.strip_prefix('-')
        .map_or((sort, false), |key| (key, true))
}

fn searched(row: usize, column: &Column) -> String {
    let text = column.cells[row].to_string();
    match column.kind {
        Kind::Arn => short(&text).to_owned(),
        Kind::Status => text.replace('_', " "),
        Kind::Time | Kind::Bytes | Kind::Percent => String::new(),
        Kind::Text | Kind::Prose | Kind::Code | Kind::Number => text,
    }
}

fn number(cell: &Cell) -> Option<f64> {
    match cell {
        Cell::Number(number) => Some(*number),
        Cell::Text(_) => None,
    }
}

fn sort_key(row: usize, column: &Column) -> (f64, String) {
    let text = searched(row, column).to_lowercase();
    match column.kind {
        Kind::Status => (f64::from(Tone::of(&text) as u8), text),
        _ => (number(&column.cells[row]).unwrap_or(0.0), text),
    }
}

fn compare(a: &(f64, String), b: &(f64, String)) -> Ordering {
    a.0.total_cmp(&b.0).then_with(|| a.1.cmp(&b.1))
}

fn cell(cx: &Context, row: usize, column: &Column) -> Markup {
    let (cell, kind) = (&column.cells[row], &column.kind);
    let (value, text) = (number(cell), cell.to_string());
    match kind {
        _ if text.is_empty() || *kind == Kind::Status && text == "UNKNOWN" => {
            html! { span.none { "–" } }
        }
        Kind::Arn => resource(cx, &text),
        Kind::Number if let Some(value) = value => html! { (amount(value)) },
        Kind::Bytes => html! { (bytes(value.unwrap_or(0.0) as u64)) },
        Kind::Percent => gauge(value.unwrap_or(0.0)),
        Kind::Time => moment(cx, value),
        Kind::Status => badge(&text),
        // The style sheet truncates long text, and the tooltip shows the rest.
        Kind::Text | Kind::Code if text.len() > 40 => {
            html! { span title=(visible(&text, CHARACTERS_MAX)) { (visible(&text, 80)) } }
        }
        Kind::Prose => super::widgets::prose(cx, &visible(&text, CHARACTERS_MAX)),
        Kind::Text | Kind::Code | Kind::Number => {
            html! { (visible(&text, CHARACTERS_MAX)) }
        }
    }
}
