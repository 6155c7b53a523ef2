//! Draws the stages of a pipeline, as text or as SVG.

use crate::table::Table;
use quorate_core::text::on_one_line;
use quorate_work_queue::graph::{Cell, Layout};

/// Size of a box and the distances between boxes, in pixels.
const WIDTH: usize = 176;
const HEIGHT: usize = 66;
const GAP_X: usize = 72;
const GAP_Y: usize = 22;
const MARGIN: usize = 24;
/// Height of the title.
const TITLE: usize = 36;

/// A stage. In a list of nodes, each comes after its sources.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) kind: String,
    /// Its options, such as parameters. It may be empty.
    pub(crate) notes: String,
    /// Its command, endpoint or rule.
    pub(crate) detail: String,
    /// The queue, if the stage has jobs.
    pub(crate) queue: Option<String>,
    /// The positions of its sources, each with the names of the routes that lead here.
    pub(crate) from: Vec<(usize, String)>,
}

impl Node {
    /// Returns the notes and the detail. The notes come first, because a terminal cuts off a long command.
    fn description(&self) -> String {
        match self.notes.as_str() {
            "" => self.detail.clone(),
            notes => format!("[{notes}] {}", self.detail),
        }
    }
}

/// Returns a table with one stage per row. Its first column has a lane for each edge, as in `git log --graph`.
pub(crate) fn table(nodes: &[Node]) -> Table {
    let mut table = Table::new(&["", "STAGE", "KIND", "QUEUE", "DOES"]);
    let roots = (0..nodes.len()).filter(|it| nodes[*it].from.is_empty());
    // The stage to which each lane leads.
    let mut lanes = Vec::from_iter(roots.map(Some));
    if lanes.len() > 1 {
        table.row([&"○", &"(input)"]);
        let all = Vec::from_iter(0..lanes.len());
        table.row([&line(&lanes, &all, ['├', '┬', '╮'])]);
    }
    for (place, node) in nodes.iter().enumerate() {
        let arriving = (0..lanes.len()).filter(|lane| lanes[*lane] == Some(place));
        let arriving: Vec<usize> = arriving.collect();
        let own = arriving.first().copied().unwrap_or(lanes.len());
        lanes.resize(lanes.len().max(own + 1), None);
        if arriving.len() > 1 {
            table.row([&line(&lanes, &arriving, ['├', '┴', '╯'])]);
        }
        arriving.iter().for_each(|lane| lanes[*lane] = None);
        let routes = node.from.iter().filter(|(_, routes)| !routes.is_empty());
        let routes: String = routes.map(|(_, routes)| format!(" [{routes}]")).collect();
        table.row([
            &line(&lanes, &[own], ['●'; 3]),
            &format!("{}{routes}", node.name),
            &node.kind,
            &node.queue.as_deref().unwrap_or("-"),
            &node.description(),
        ]);
        let mut leaving = Vec::new();
        for next in (0..nodes.len()).filter(|next| nodes[*next].from.iter().any(|f| f.0 == place)) {
            let free = (own..lanes.len()).find(|lane| lanes[*lane].is_none());
            let lane = free.unwrap_or(lanes.len());
            lanes.resize(lanes.len().max(lane + 1), None);
            lanes[lane] = Some(next);
            leaving.push(lane);
        }
        if leaving.len() > 1 {
            table.row([&line(&lanes, &leaving, ['├', '┬', '╮'])]);
        }
    }
    table
}

/// Returns a row of lanes in which the lanes `linked` are connected, with the signs for the first, middle and last of them.
fn line(lanes: &[Option<usize>], linked: &[usize], [first, middle, last]: [char; 3]) -> String {
    let (from, to) = (linked[0], linked[linked.len() - 1]);
    let mut line = String::new();
    for (lane, target) in lanes.iter().enumerate() {
        let is_crossed = (from..to).contains(&lane);
        line.push(match target {
            _ if lane == from => first,
            _ if lane == to => last,
            _ if linked.contains(&lane) => middle,
            Some(_) => '│',
            None if is_crossed => '─',
            None => ' ',
        });
        line.push(if is_crossed { '─' } else { ' ' });
    }
    line.trim_end().to_owned()
}

/// Returns a picture in which items flow from left to right. It has its own background, so that it is readable on light and
/// dark pages.
pub(crate) fn svg(title: &str, nodes: &[Node]) -> String {
    let sources = |node: &Node| node.from.iter().map(|(from, _)| *from).collect();
    let Layout {
        cells,
        columns,
        rows,
    } = Layout::new(&Vec::from_iter(nodes.iter().map(sources)));
    let center = |cell: &Cell| MARGIN + TITLE + cell.half_rows * (HEIGHT + GAP_Y) / 2 + HEIGHT / 2;
    let width = 2 * MARGIN + columns * (WIDTH + GAP_X) - GAP_X;
    let height = 2 * MARGIN + TITLE + rows * (HEIGHT + GAP_Y) - GAP_Y;
    let title = text(title, usize::MAX);
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' viewBox='0 0 {width} {height}' \
         font-family='sans-serif' font-size='12' fill='#222'>\n<title>{title}</title>\n\
         <marker id='arrow' viewBox='0 0 8 8' refX='8' refY='4' markerWidth='6' markerHeight='6' orient='auto'>\
         <path d='M0 0L8 4L0 8z' fill='#667'/></marker>\n\
         <rect width='{width}' height='{height}' rx='8' fill='#fff'/>\n\
         <text x='{MARGIN}' y='36' font-size='16' font-weight='bold'>{title}</text>\n"
    );
    for cell in &cells {
        let (x, y) = (MARGIN + cell.column * (WIDTH + GAP_X), center(cell));
        for (from, edge) in &cell.from {
            let label = edge.map_or("", |(stage, source)| &nodes[stage].from[source].1);
            let (left, middle, from) = (x - GAP_X, x - GAP_X / 2, center(&cells[*from]));
            let end = match cell.node {
                Some(_) => "' marker-end='url(#arrow)".to_owned(),
                // In a cell without a stage, the edge passes through to a later column.
                None => format!("h{WIDTH}"),
            };
            svg += &format!(
                "<path fill='none' stroke='#667' stroke-width='1.5' d='M{left} {from}C{middle} {from} {middle} {y} {} {y}H{x}{end}'/>\n",
                x - 8
            );
            if !label.is_empty() {
                // The label is on the side of the edge that faces away from its source.
                let (x, y) = (x - 8, if y > from { y + 17 } else { y - 9 });
                let label = text(label, 9);
                svg += &format!(
                    "<text x='{x}' y='{y}' text-anchor='end' font-size='11'>{label}</text>\n"
                );
            }
        }
        svg.extend(cell.node.map(|node| stage(&nodes[node], x, y - HEIGHT / 2)));
    }
    svg + "</svg>\n"
}

/// Returns the box of a stage. It is blue if workers run the stage, and gray if the cluster does.
fn stage(node: &Node, x: usize, y: usize) -> String {
    let separator = if node.notes.is_empty() { "" } else { ", " };
    let colors = match node.queue {
        Some(_) => "fill='#e8f2fa' stroke='#0072b2'",
        None => "fill='#f3f3f3' stroke='#888' stroke-dasharray='4 3'",
    };
    format!(
        "<g transform='translate({x} {y})'><title>{}</title><rect width='{WIDTH}' height='{HEIGHT}' rx='8' {colors}/>\
         <text x='10' y='21' font-size='14' font-weight='bold'>{}</text><text x='10' y='38' fill='#555'>{}</text>\
         <text x='10' y='56' font-family='monospace' font-size='10'>{}</text></g>\n",
        text(
            &format!("{}: {}", node.name, node.description()),
            usize::MAX
        ),
        text(&node.name, 17),
        text(&format!("{}{separator}{}", node.kind, node.notes), 26),
        text(&node.detail, 26),
    )
}

/// Returns at most `max` characters as the content of an XML element.
fn text(text: &str, max: usize) -> String {
    let mut text = on_one_line(text);
    if text.chars().count() > max {
        text = text.chars().take(max - 1).chain(['…']).collect();
    }
    let text = text.replace('&', "&amp;");
    text.replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A splitter with a long and a short branch, and an edge that leads directly to the merger.
    fn nodes() -> Vec<Node> {
        let from: [&[(usize, &str)]; 5] = [
            &[],
            &[(0, "big")],
            &[(0, "small")],
            &[(1, "")],
            &[(3, ""), (2, ""), (0, "*")],
        ];
        let node = |(name, from): (char, &[(usize, &str)])| Node {
            name: name.to_string(),
            kind: "map".to_owned(),
            notes: String::new(),
            detail: "a<b&&c".to_owned(),
            queue: None,
            from: from.iter().map(|(at, to)| (*at, to.to_string())).collect(),
        };
        ('a'..).zip(from).map(node).collect()
    }

    /// Returns the lanes and the names in a table.
    fn lines(nodes: &[Node]) -> Vec<String> {
        let text = table(nodes).to_text(false, None);
        let start = |line: &str| line.split("map").next().unwrap().trim_end().to_owned();
        text.lines().skip(1).map(start).collect()
    }

    #[test]
    fn each_edge_has_a_lane() {
        let expected = [
            "●      a",
            "├─┬─╮",
            "● │ │  b [big]",
            "│ ● │  c [small]",
            "● │ │  d",
            "├─┴─╯",
            "●      e [*]",
        ];
        assert_eq!(lines(&nodes()), expected);
    }

    #[test]
    fn each_edge_has_one_arrow_and_commands_are_escaped() {
        let svg = svg("p", &nodes());
        assert_eq!(svg.matches("marker-end").count(), 6);
        assert!(svg.contains("a&lt;b&amp;&amp;c") && !svg.contains("a<b"));
    }

    #[test]
    fn several_stages_receive_the_input_and_show_their_options() {
        let yaml = "{stages: [{name: a, publish: true, params: {p: '<'}, shell: cat}, {name: b}, {name: c, from: [a, b]}]}";
        let mut spec = quorate_work_queue::pipelines::PipelineSpec::from_yaml(yaml).unwrap();
        spec.check(&quorate_work_queue::queues::Name::new("p").unwrap())
            .unwrap();
        let nodes = crate::view::nodes(&spec);
        let expected = ["○    (input)", "├─╮", "● │  a", "│ ●  b", "├─╯", "●    c"];
        assert_eq!(lines(&nodes), expected);
        assert_eq!(nodes[0].description(), "[publish, p=<] cat");
        assert!(svg("p", &nodes).contains(">map, publish, p=&lt;<"));
    }
}
