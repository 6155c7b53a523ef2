//! Draws a timeline as an SVG file that contains its thumbnails.

use super::message::{Span, THUMBNAILS, clock};
use super::timeline::{Second, Timeline, bitrate};
use crate::say::escape;

const WIDTH: f64 = 1200.0;
const MARGIN: f64 = 32.0;

/// The contact sheet.
const COLUMNS: i64 = 6;
const SHEET_TOP: f64 = 108.0;
const GAP: f64 = 8.0;
const TILE_WIDTH: f64 = (WIDTH - 2.0 * MARGIN + GAP) / COLUMNS as f64 - GAP;
const TILE_HEIGHT: f64 = TILE_WIDTH * 9.0 / 16.0;

/// The lanes of the timeline, which have their labels on the left.
const LANE_LEFT: f64 = 128.0;
const LANE_WIDTH: f64 = WIDTH - MARGIN - LANE_LEFT;
const STRIP_HEIGHT: f64 = 22.0;
const CHART_HEIGHT: f64 = 72.0;

/// The most steps of a chart. If the film has more seconds, a step shows the highest value of several.
const STEPS_MAX: usize = 520;

/// The loudness at the bottom of its chart.
const QUIET_LUFS: f64 = -60.0;

/// The longest title that fits next to the totals.
const TITLE_CHARS_MAX: usize = 38;

const PANEL: &str = "#1b2230";
const TEXT: &str = "#e8ecf4";
const MUTED: &str = "#8e9ab0";
const SCENES: [&str; 2] = ["#7c8cf8", "#4f5bc4"];
const BLACK: &str = "#cbd5e1";
const FROZEN: &str = "#4cc9f0";
const LOUDNESS: &str = "#3ddc97";
const BITRATE: &str = "#ffb454";
const MISSING: &str = "#ff6b7a";
const HATCHED: &str = "url(#missing)";

struct Canvas<'a> {
    timeline: &'a Timeline,
    elements: Vec<String>,
    /// The top of the next element.
    y: f64,
}

pub(super) fn draw(title: &str, timeline: &Timeline) -> String {
    let mut canvas = Canvas {
        timeline,
        elements: Vec::new(),
        y: SHEET_TOP,
    };
    canvas.heading(title);
    canvas.sheet();
    canvas.lanes();
    canvas.missing_list();
    let (height, elements) = ((canvas.y + GAP).ceil(), canvas.elements.join("\n"));
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" xmlns:xlink="http://www.w3.org/1999/xlink" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" font-family="Inter, 'Segoe UI', Helvetica, Arial, sans-serif">
<pattern id="missing" width="8" height="8" patternUnits="userSpaceOnUse" patternTransform="rotate(45)"><rect width="8" height="8" fill="#2a1c27"/><rect width="2" height="8" fill="#73343f"/></pattern>
<rect width="100%" height="100%" fill="#10141d"/>
{elements}
</svg>
"##
    )
}

impl Canvas<'_> {
    fn heading(&mut self, title: &str) {
        let timeline = self.timeline;
        let mut short: String = title.chars().take(TITLE_CHARS_MAX).collect();
        short.extend((short.len() < title.len()).then_some('…'));
        self.text([MARGIN, 54.0], 26, TEXT, "start", &short);
        self.text([MARGIN, 80.0], 13, MUTED, "start", &timeline.description());
        let totals = [
            ("cuts", timeline.cuts_ms.len().to_string(), SCENES[0], 470.0),
            ("black", timeline.black.len().to_string(), BLACK, 390.0),
            ("frozen", timeline.frozen.len().to_string(), FROZEN, 310.0),
            ("loudness", timeline.loudness(), LOUDNESS, 155.0),
            ("video bitrate", timeline.bitrate(), BITRATE, 0.0),
        ];
        for (label, value, color, from_right) in totals {
            let x = WIDTH - MARGIN - from_right;
            self.text([x, 54.0], 22, color, "end", &value);
            self.text([x, 80.0], 13, MUTED, "end", label);
        }
    }

    fn sheet(&mut self) {
        let timeline = self.timeline;
        let step_ms = timeline.film.thumbnail_step_ms();
        for tile in 0..THUMBNAILS {
            let x = MARGIN + (tile % COLUMNS) as f64 * (TILE_WIDTH + GAP);
            let y = self.y + (tile / COLUMNS) as f64 * (TILE_HEIGHT + GAP);
            let area = [x, y, TILE_WIDTH, TILE_HEIGHT];
            let mut at_ms = tile * step_ms;
            let mut thumbnails = timeline.thumbnails.iter();
            if let Some(thumbnail) = thumbnails.find(|it| it.at_ms / step_ms == tile) {
                at_ms = thumbnail.at_ms;
                self.rect(area, "#000", "");
                self.elements.push(format!(
                    r#"<image x="{x:.1}" y="{y:.1}" width="{TILE_WIDTH:.1}" height="{TILE_HEIGHT:.1}" xlink:href="data:image/jpeg;base64,{}"/>"#,
                    escape(&thumbnail.jpeg_base64)
                ));
            } else if timeline.missing.iter().any(|it| it.range.contains(at_ms)) {
                self.rect(area, HATCHED, "");
                let center = [x + TILE_WIDTH / 2.0, y + TILE_HEIGHT / 2.0];
                self.text(center, 14, MISSING, "middle", "missing");
            } else {
                // No frame starts within the time of this tile.
                self.rect(area, PANEL, "");
            }
            let unit_ms = if step_ms < 1_000 { 100 } else { 1_000 };
            let time = clock(at_ms - at_ms % unit_ms);
            let (width, bottom) = (time.len() as f64 * 6.5 + 10.0, y + TILE_HEIGHT);
            self.rect([x + 4.0, bottom - 21.0, width, 17.0], "#10141d", "");
            let center = [x + 4.0 + width / 2.0, bottom - 8.5];
            self.text(center, 11, TEXT, "middle", &time);
        }
        self.y += (THUMBNAILS / COLUMNS) as f64 * (TILE_HEIGHT + GAP) + 20.0;
    }

    fn lanes(&mut self) {
        let (timeline, top) = (self.timeline, self.y);
        let mut borders = vec![0];
        borders.extend(&timeline.cuts_ms);
        borders.push(timeline.film.duration_ms);
        let scenes = borders.windows(2).map(|it| Span::new(it[0], it[1]));
        self.strip("Scenes", &scenes.collect::<Vec<_>>(), &SCENES);
        self.strip("Black", &timeline.black, &[BLACK]);
        self.strip("Frozen", &timeline.frozen, &[FROZEN]);
        let scale = format!("{QUIET_LUFS} to 0 LUFS");
        self.chart("Loudness", &scale, LOUDNESS, |second| {
            second.loudness_lufs.map_or(0.0, |it| 1.0 - it / QUIET_LUFS)
        });
        let seconds = timeline.seconds.iter().flatten();
        let peak = seconds.map(|it| it.video_kbps).fold(1.0, f64::max);
        let scale = format!("0 to {}", bitrate(peak));
        self.chart("Bitrate", &scale, BITRATE, |it| it.video_kbps / peak);
        for missing in &timeline.missing {
            let tip = format!("{}: {}", missing.range, missing.reason);
            self.span(missing.range, top, self.y - GAP - top, HATCHED, &tip);
        }
        self.axis();
    }

    /// Draws the background and the label of the next lane, and returns its top.
    fn lane(&mut self, label: &str, height: f64) -> f64 {
        let top = self.y;
        self.rect([LANE_LEFT, top, LANE_WIDTH, height], PANEL, "");
        self.text([MARGIN, top + 16.0], 13, TEXT, "start", label);
        self.y += height + GAP;
        top
    }

    fn strip(&mut self, label: &str, spans: &[Span], colors: &[&str]) {
        let top = self.lane(label, STRIP_HEIGHT);
        for (span, color) in spans.iter().zip(colors.iter().cycle()) {
            self.span(*span, top, STRIP_HEIGHT, color, &span.to_string());
        }
    }

    /// `share` returns the height of a second, from 0 to 1.
    fn chart(&mut self, label: &str, scale: &str, color: &str, share: impl Fn(&Second) -> f64) {
        let top = self.lane(label, CHART_HEIGHT);
        self.text([MARGIN, top + 33.0], 10, MUTED, "start", scale);
        let (seconds, bottom) = (&self.timeline.seconds, top + CHART_HEIGHT);
        let length = seconds.len().div_ceil(STEPS_MAX).max(1);
        let mut path = format!("M{LANE_LEFT},{bottom:.1}");
        for (number, step) in seconds.chunks(length).enumerate() {
            let highest = step.iter().flatten().map(&share).fold(0.0, f64::max);
            let y = bottom - highest.min(1.0) * (CHART_HEIGHT - 4.0);
            let x = self.x(((number + 1) * length * 1_000) as i64);
            path += &format!("V{y:.1}H{x:.1}");
        }
        self.elements.push(format!(
            r#"<path d="{path}V{bottom:.1}" fill="{color}" fill-opacity=".25" stroke="{color}" stroke-width="1.2" stroke-linejoin="round"/>"#
        ));
    }

    fn axis(&mut self) {
        let duration_ms = self.timeline.film.duration_ms;
        let steps_s = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1_800, 3_600];
        let step_s = steps_s.into_iter().find(|s| s * 12_000 >= duration_ms);
        for at_ms in (0..=duration_ms).step_by(step_s.unwrap_or(7_200) as usize * 1_000) {
            let x = self.x(at_ms);
            self.rect([x - 0.5, self.y - 5.0, 1.0, 5.0], MUTED, "");
            self.text([x, self.y + 14.0], 11, MUTED, "middle", &clock(at_ms));
        }
        self.y += 36.0;
    }

    fn missing_list(&mut self) {
        let missing = &self.timeline.missing;
        for line in missing.chunks(6) {
            let ranges: Vec<String> = line.iter().map(|it| it.range.to_string()).collect();
            let y = self.y + 6.0;
            self.text([MARGIN, y], 13, MISSING, "start", "Missing");
            self.text([LANE_LEFT, y], 13, MISSING, "start", &ranges.join(", "));
            self.y += 22.0;
        }
    }

    fn x(&self, at_ms: i64) -> f64 {
        let share = at_ms as f64 / self.timeline.film.duration_ms as f64;
        LANE_LEFT + share.min(1.0) * LANE_WIDTH
    }

    /// Draws a span. It stays visible even if it is a single frame.
    fn span(&mut self, span: Span, top: f64, height: f64, fill: &str, tip: &str) {
        let (left, right) = (self.x(span.from_ms), self.x(span.to_ms));
        self.rect([left, top, (right - left).max(1.5), height], fill, tip);
    }

    /// Browsers show `tip` when the pointer is on the rectangle.
    fn rect(&mut self, [x, y, width, height]: [f64; 4], fill: &str, tip: &str) {
        let tip = escape(tip);
        self.elements.push(format!(
            r#"<rect x="{x:.1}" y="{y:.1}" width="{width:.1}" height="{height:.1}" rx="2" fill="{fill}"><title>{tip}</title></rect>"#
        ));
    }

    fn text(&mut self, [x, y]: [f64; 2], size: u32, color: &str, anchor: &str, text: &str) {
        let text = escape(text);
        self.elements.push(format!(
            r#"<text x="{x:.1}" y="{y:.1}" font-size="{size}" fill="{color}" text-anchor="{anchor}">{text}</text>"#
        ));
    }
}
