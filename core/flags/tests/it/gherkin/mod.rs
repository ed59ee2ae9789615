//! Reads the scenarios of Gherkin's `.feature` files: backgrounds, outlines with their examples,
//! tags and tables.
//!
//! It knows only what flagd's suite uses. Rules, doc strings and languages other than English are
//! absent; an unknown line panics, so that no scenario is skipped silently.

use std::collections::BTreeMap;

/// A scenario, with the values of one example where it has some.
pub(crate) struct Scenario {
    pub(crate) name: String,
    /// Its own tags, and those of its feature and its examples.
    pub(crate) tags: Vec<String>,
    pub(crate) steps: Vec<Step>,
}

#[derive(Clone)]
pub(crate) struct Step {
    /// The text without its keyword.
    pub(crate) text: String,
    pub(crate) table: Vec<Vec<String>>,
}

/// A scenario as it is written, with the tables of its examples and their tags. A background is one
/// without a name.
#[derive(Default)]
struct Outline {
    name: Option<String>,
    tags: Vec<String>,
    steps: Vec<Step>,
    examples: Vec<(Vec<String>, Vec<Vec<String>>)>,
}

/// All scenarios of a file.
pub(crate) fn scenarios(text: &str) -> Vec<Scenario> {
    let mut feature_tags = Vec::new();
    let mut tags = Vec::new();
    let mut outlines = Vec::<Outline>::new();
    for line in
        text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (keyword, rest) = line.split_once([' ', ':']).unwrap_or((line, ""));
        match (keyword, outlines.last_mut()) {
            (tag, _) if tag.starts_with('@') => {
                tags.extend(line.split_whitespace().map(str::to_owned))
            }
            ("Feature", _) => feature_tags = std::mem::take(&mut tags),
            ("Background", _) => outlines.push(Outline::default()),
            ("Scenario", _) => {
                let name = line.split_once(':').map(|(_, name)| name.trim().to_owned());
                let tags = feature_tags.iter().cloned().chain(std::mem::take(&mut tags)).collect();
                outlines.push(Outline { name, tags, ..Outline::default() });
            }
            ("Examples", Some(outline)) => {
                outline.examples.push((std::mem::take(&mut tags), Vec::new()))
            }
            ("Given" | "When" | "Then" | "And" | "But", Some(outline)) => {
                outline.steps.push(Step { text: rest.to_owned(), table: Vec::new() });
            }
            ("|", Some(outline)) => match outline.examples.last_mut() {
                Some((_, rows)) => rows.push(cells(line)),
                None => outline
                    .steps
                    .last_mut()
                    .expect("a table belongs to a step")
                    .table
                    .push(cells(line)),
            },
            // Descriptions are the only other lines, and the suite has none.
            _ => panic!("{line:?} is no line of Gherkin that this reader knows"),
        }
    }

    let (scenarios, backgrounds): (Vec<_>, Vec<_>) =
        outlines.into_iter().partition(|outline| outline.name.is_some());
    let background: Vec<Step> =
        backgrounds.into_iter().flat_map(|background| background.steps).collect();
    scenarios.iter().flat_map(|outline| outline.scenarios(&background)).collect()
}

fn cells(row: &str) -> Vec<String> {
    row.trim_matches('|').split('|').map(|cell| cell.trim().to_owned()).collect()
}

impl Outline {
    /// The scenario once for each example, or once if it has none.
    fn scenarios(&self, background: &[Step]) -> Vec<Scenario> {
        let scenario = |tags: &[String], values: &BTreeMap<&String, &String>| {
            let fill = |text: &String| {
                values.iter().fold(text.clone(), |text, (name, value)| {
                    text.replace(&format!("<{name}>"), value)
                })
            };

            let steps = background.iter().chain(&self.steps);
            Scenario {
                name: format!(
                    "{} {:?}",
                    self.name.as_deref().unwrap_or_default(),
                    values.values().collect::<Vec<_>>()
                ),
                tags: self.tags.iter().chain(tags).cloned().collect(),
                steps: steps
                    .map(|step| Step { text: fill(&step.text), table: step.table.clone() })
                    .collect(),
            }
        };

        if self.examples.is_empty() {
            return vec![scenario(&[], &BTreeMap::new())];
        }
        let mut all = Vec::new();
        for (tags, rows) in &self.examples {
            let (names, rows) = rows.split_first().expect("a table has a row with names");
            all.extend(rows.iter().map(|row| scenario(tags, &names.iter().zip(row).collect())));
        }

        all
    }
}
