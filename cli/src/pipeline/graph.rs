//! Draws the stages of a pipeline, as text or as SVG.

use crate::table::Table;
use quorate_core::text::on_one_line;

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
    /// Its command, endpoint or rule.
    pub(crate) detail: String,
    /// The queue, if the stage has jobs.
    pub(crate) queue: Option<String>,
    /// The positions of its sources, each with the names of the routes that lead here.
    pub(crate) from: Vec<(usize, String)>,
}

/// Returns a table with one stage per row. Its first column has a lane for each edge, as in `git log --graph`.
pub(crate) fn table(nodes: &[Node]) -> Table {
    let mut table = Table::new(&["", "STAGE", "KIND", "QUEUE", "DOES"]);
    // The stage to which each lane leads.
    let mut lanes: Vec<Option<usize>> = Vec::new();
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
            &node.detail,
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

/// A place in a column of the picture: a stage, or the space through which an edge passes a column.
struct Cell {
    node: Option<usize>,
    column: usize,
    /// The cells in the previous column that lead here, with the labels of the edges.
    from: Vec<(usize, String)>,
}

/// Puts each stage in the column after its last source.
fn cells(nodes: &[Node]) -> Vec<Cell> {
    let (mut cells, mut cell_of) = (Vec::<Cell>::new(), Vec::<usize>::new());
    for (place, node) in nodes.iter().enumerate() {
        let columns = node
            .from
            .iter()
            .map(|(from, _)| cells[cell_of[*from]].column + 1);
        let column = columns.max().unwrap_or(0);
        let mut from = Vec::new();
        for (source, label) in &node.from {
            let mut edge = (cell_of[*source], label.clone());
            for column in cells[edge.0].column + 1..column {
                let from = vec![std::mem::replace(&mut edge, (cells.len(), String::new()))];
                let node = None;
                cells.push(Cell { node, column, from });
            }
            from.push(edge);
        }
        cell_of.push(cells.len());
        let node = Some(place);
        cells.push(Cell { node, column, from });
    }
    cells
}

/// Returns a picture in which items flow from left to right. It has its own background, so that it is readable on light and
/// dark pages.
pub(crate) fn svg(title: &str, nodes: &[Node]) -> String {
    let cells = cells(nodes);
    let count = cells.iter().map(|cell| cell.column + 1).max().unwrap_or(1);
    let in_column = |column| {
        (0..cells.len())
            .filter(|at| cells[*at].column == column)
            .collect()
    };
    let columns: Vec<Vec<usize>> = (0..count).map(in_column).collect();
    let rows = columns.iter().map(Vec::len).max().unwrap_or(1);
    // The vertical center of each cell. A cell is near its sources, so that few edges cross.
    let mut centers = vec![0; cells.len()];
    for mut column in columns {
        column.sort_by_key(|at| {
            let from = &cells[*at].from;
            from.iter().map(|(from, _)| centers[*from]).sum::<usize>() / from.len().max(1)
        });
        let top = MARGIN + TITLE + (rows - column.len()) * (HEIGHT + GAP_Y) / 2 + HEIGHT / 2;
        for (row, at) in column.into_iter().enumerate() {
            centers[at] = top + row * (HEIGHT + GAP_Y);
        }
    }
    let width = 2 * MARGIN + count * (WIDTH + GAP_X) - GAP_X;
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
    for (cell, &y) in cells.iter().zip(&centers) {
        let x = MARGIN + cell.column * (WIDTH + GAP_X);
        for (from, label) in &cell.from {
            let (left, middle, from) = (x - GAP_X, x - GAP_X / 2, centers[*from]);
            let end = match cell.node {
                Some(_) => "' marker-end='url(#arrow)".to_owned(),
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
    let colors = match node.queue {
        Some(_) => "fill='#e8f2fa' stroke='#0072b2'",
        None => "fill='#f3f3f3' stroke='#888' stroke-dasharray='4 3'",
    };
    format!(
        "<g transform='translate({x} {y})'><title>{}</title><rect width='{WIDTH}' height='{HEIGHT}' rx='8' {colors}/>\
         <text x='10' y='21' font-size='14' font-weight='bold'>{}</text><text x='10' y='38' fill='#555'>{}</text>\
         <text x='10' y='56' font-family='monospace' font-size='10'>{}</text></g>\n",
        text(&format!("{}: {}", node.name, node.detail), usize::MAX),
        text(&node.name, 17),
        node.kind,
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
            detail: "a<b&&c".to_owned(),
            queue: None,
            from: from.iter().map(|(at, to)| (*at, to.to_string())).collect(),
        };
        ('a'..).zip(from).map(node).collect()
    }

    #[test]
    fn each_edge_has_a_lane() {
        let text = table(&nodes()).to_text(false, None);
        let lines = text.lines().skip(1);
        let lines: Vec<_> = lines
            .map(|line| line.split("map").next().unwrap().trim_end())
            .collect();
        let expected = [
            "●      a",
            "├─┬─╮",
            "● │ │  b [big]",
            "│ ● │  c [small]",
            "● │ │  d",
            "├─┴─╯",
            "●      e [*]",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn long_edges_have_their_own_space_and_commands_are_escaped() {
        let passing = cells(&nodes())
            .into_iter()
            .filter(|cell| cell.node.is_none());
        assert_eq!(Vec::from_iter(passing.map(|cell| cell.column)), [2, 1, 2]);
        let svg = svg("p", &nodes());
        assert_eq!(svg.matches("marker-end").count(), 6);
        assert!(svg.contains("a&lt;b&amp;&amp;c") && !svg.contains("a<b"));
    }
}
