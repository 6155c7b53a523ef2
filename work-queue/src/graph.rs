//! Arranges the stages of a pipeline in columns and describes them, for the pictures of the dashboard and the command line.

use crate::machine::Stage;

/// Maximum number of parameters, and of files, in the notes of a stage.
const NOTED_MAX: usize = 4;
/// Maximum number of characters of each.
const NOTE_CHARS_MAX: usize = 40;

/// Returns a short list of the options of a stage: `by`, `publish`, `keep_times`, the defaults of its parameters, and its declared files.
pub fn notes(stage: &Stage) -> String {
    let flags = [
        stage.by.map(|_| "by input"),
        stage.publish.then_some("publish"),
        stage.keep_times.then_some("keep_times"),
    ];
    let mut notes = Vec::from_iter(flags.into_iter().flatten().map(str::to_owned));
    let params = stage.params.iter().map(|(name, it)| format!("{name}={it}"));
    for list in [
        stage.image.as_slice(),
        &Vec::from_iter(params),
        &stage.files,
    ] {
        for text in list.iter().take(NOTED_MAX) {
            notes.push(match text.char_indices().nth(NOTE_CHARS_MAX) {
                Some((end, _)) => format!("{}…", &text[..end]),
                None => text.clone(),
            });
        }
        if list.len() > NOTED_MAX {
            notes.push(format!("{} more", list.len() - NOTED_MAX));
        }
    }
    notes.join(", ")
}

/// A place in a column: a stage, or the space through which an edge passes the column.
#[derive(Debug)]
pub struct Cell {
    /// The index of the stage, or `None` if an edge only passes through this cell.
    pub node: Option<usize>,
    /// The column, from the left.
    pub column: usize,
    /// The distance from the top, in halves of a row. Each column is centered.
    pub half_rows: usize,
    /// The indexes of the cells in the previous column that lead here. An edge has one such entry for each column that it enters.
    /// Its first entry also identifies the edge: by the stage at which it ends, and by its position among that stage's sources.
    pub from: Vec<(usize, Option<(usize, usize)>)>,
}

/// The places of the stages and edges of a pipeline.
#[derive(Debug)]
pub struct Layout {
    /// The cells. Each follows those that lead to it.
    pub cells: Vec<Cell>,
    /// The number of columns, at least one.
    pub columns: usize,
    /// The number of cells in the fullest column, at least one.
    pub rows: usize,
}

impl Layout {
    /// Puts each stage in the column after its last source. `sources` has the indexes of the sources of each stage, which must
    /// precede it.
    pub fn new(sources: &[Vec<usize>]) -> Self {
        let (mut cells, mut cell_of) = (Vec::<Cell>::new(), Vec::<usize>::new());
        let cell = |node, column, from| Cell {
            node,
            column,
            half_rows: 0,
            from,
        };
        for (stage, sources) in sources.iter().enumerate() {
            let starts = Vec::from_iter(sources.iter().filter_map(|it| cell_of.get(*it).copied()));
            let column = starts
                .iter()
                .map(|it| cells[*it].column + 1)
                .max()
                .unwrap_or(0);
            let mut from = Vec::new();
            for (position, start) in starts.into_iter().enumerate() {
                let mut edge = (start, Some((stage, position)));
                for passed in cells[start].column + 1..column {
                    let edge = std::mem::replace(&mut edge, (cells.len(), None));
                    cells.push(cell(None, passed, vec![edge]));
                }
                from.push(edge);
            }
            cell_of.push(cells.len());
            cells.push(cell(Some(stage), column, from));
        }
        let mut columns = vec![Vec::new(); cells.iter().map(|it| it.column + 1).max().unwrap_or(1)];
        for (at, cell) in cells.iter().enumerate() {
            columns[cell.column].push(at);
        }
        let rows = columns.iter().map(Vec::len).max().unwrap_or(0).max(1);
        for column in &mut columns {
            // A cell is near its sources, so that few edges cross.
            column.sort_by_key(|at| {
                let from = &cells[*at].from;
                from.iter()
                    .map(|it| cells[it.0].half_rows * 100)
                    .sum::<usize>()
                    / from.len().max(1)
            });
            for (row, at) in column.iter().enumerate() {
                cells[*at].half_rows = rows - column.len() + 2 * row;
            }
        }
        Self {
            cells,
            columns: columns.len(),
            rows,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edge_that_skips_a_column_has_its_own_space() {
        let layout = Layout::new(&[vec![], vec![0], vec![1, 0]]);
        let places = layout
            .cells
            .iter()
            .map(|it| (it.node, it.column, it.half_rows));
        assert_eq!(
            Vec::from_iter(places),
            [
                (Some(0), 0, 1),
                (Some(1), 1, 0),
                (None, 1, 2),
                (Some(2), 2, 1)
            ]
        );
    }

    #[test]
    fn each_stage_without_sources_is_in_the_first_column() {
        let layout = Layout::new(&[vec![], vec![0], vec![], vec![1, 2]]);
        let places = layout.cells.iter().map(|it| (it.column, it.half_rows));
        assert_eq!(
            Vec::from_iter(places),
            [(0, 0), (1, 0), (0, 2), (1, 2), (2, 1)]
        );
    }

    #[test]
    fn the_notes_of_a_stage_are_short() {
        let stage = serde_json::json!({
            "name": "s", "by": "input", "publish": true, "params": {"p": "ü".repeat(50)}, "files": ["a", "b", "c", "d", "e", "f"],
        });
        assert_eq!(
            notes(&serde_json::from_value(stage).unwrap()),
            format!(
                "by input, publish, p={}…, a, b, c, d, 2 more",
                "ü".repeat(38)
            )
        );
    }
}
