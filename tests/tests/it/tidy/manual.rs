//! Checks the links of all Markdown files, and that the manual's two tables of contents list every page.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::{assert_none_broken, read, root, tracked};

/// The link targets and the heading anchors of one Markdown file.
#[derive(Default)]
struct Page {
    links: Vec<String>,
    anchors: BTreeSet<String>,
}

impl Page {
    fn parse(markdown: &str) -> Self {
        let mut page = Self::default();
        let mut text = String::new();
        for event in Parser::new_ext(markdown, Options::ENABLE_TABLES) {
            match event {
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
                    page.links.push(dest_url.into_string());
                }
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::Text(part) | Event::Code(part) => text += &part,
                Event::End(TagEnd::Heading(_)) => {
                    page.anchors.insert(anchor(&text));
                }
                _ => {}
            }
        }
        page
    }
}

/// The anchor that both GitHub and mdBook give a heading.
fn anchor(heading: &str) -> String {
    let mut anchor = heading.to_lowercase().replace(' ', "-");
    anchor.retain(|it| it.is_alphanumeric() || it == '-' || it == '_');
    anchor
}

fn absolute(path: &str) -> PathBuf {
    root()
        .join(path)
        .canonicalize()
        .expect("git lists the file")
}

/// Every Markdown file of the repository, by its absolute path.
fn pages() -> BTreeMap<PathBuf, Page> {
    tracked()
        .iter()
        .filter(|path| path.ends_with(".md"))
        .map(|path| (absolute(path), Page::parse(&read(path))))
        .collect()
}

/// Returns the file that a relative link in the page `from` leads to, or why the link is broken.
fn resolve(
    pages: &BTreeMap<PathBuf, Page>,
    from: &Path,
    link: &str,
) -> Result<PathBuf, &'static str> {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => from.to_owned(),
        _ => from
            .with_file_name(file)
            .canonicalize()
            .map_err(|_| "no such file")?,
    };
    let manual = absolute("docs");
    if from.starts_with(&manual) && !target.starts_with(&manual) {
        return Err("the built book has only the files in docs/");
    }
    let has_anchor = |page: &Page| page.anchors.contains(anchor);
    if !anchor.is_empty() && !pages.get(&target).is_some_and(has_anchor) {
        return Err("no such heading");
    }
    Ok(target)
}

#[test]
fn every_relative_link_leads_to_a_file_and_a_heading() {
    let pages = pages();
    let mut broken = Vec::new();
    for (path, page) in &pages {
        for link in page.links.iter().filter(|link| !link.contains("://")) {
            if let Err(reason) = resolve(&pages, path, link) {
                broken.push(format!("{}: {link}: {reason}", path.display()));
            }
        }
    }
    assert_none_broken(&broken);
}

#[test]
fn the_index_and_the_sidebar_list_every_page() {
    let pages = pages();
    let lists = ["docs/README.md", "docs/SUMMARY.md"].map(absolute);
    let mut broken = Vec::new();
    for list in &lists {
        let links = pages[list].links.iter();
        let listed = BTreeSet::from_iter(links.flat_map(|link| resolve(&pages, list, link)));
        for path in pages.keys().filter(|it| it.starts_with(absolute("docs"))) {
            if !lists.contains(path) && !listed.contains(path) {
                broken.push(format!("{} omits {}", list.display(), path.display()));
            }
        }
    }
    assert_none_broken(&broken);
}

#[test]
fn pages_that_messages_and_comments_name_exist() {
    let mut broken = Vec::new();
    for path in tracked() {
        // Binary files count as empty.
        let text = std::fs::read_to_string(root().join(&path)).unwrap_or_default();
        for (start, _) in text.match_indices("docs/") {
            let mut words =
                text[start..].split(|it: char| !it.is_alphanumeric() && !"/-.".contains(it));
            let name = words.next().unwrap_or_default().trim_end_matches('.');
            if name.ends_with(".md") && !root().join(name).exists() {
                broken.push(format!("{path} names {name}"));
            }
        }
    }
    assert_none_broken(&broken);
}
