//! Gives the film the same appearance as its source.
//!
//! A source states how its pictures are displayed: their colors, shape, orientation, and the order of their fields. The
//! film is 4:2:0 with 8 or 10 bits and limited range. A statement is copied if it is also true for the film. Otherwise
//! the pictures are converted, and the film states the result.

use super::ladder::Rendition;
use super::ratio::Ratio;
use super::settings::is_default;
use super::tone_map::{self, BT709};
use serde::{Deserialize, Serialize};

/// The color matrix for sources in RGB.
const MATRIX_FROM_RGB: &str = "bt709";
/// The matrices that the filter `scale` of newer versions of ffmpeg refuses.
const UNSCALABLE_MATRICES: [&str; 2] = ["ycgco", "bt2020c"];
/// The filter that hides the primaries and the transfer function from `scale`, which converts neither. In newer versions of
/// ffmpeg, it fails for some of them, such as the value 0 that cameras write.
pub(crate) const HIDE_COLORS: &str = "setparams=color_primaries=unknown:color_trc=unknown";

/// How pictures are displayed. Names are those of ffprobe. Absent values are unknown.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Appearance {
    /// Whether the pictures are stored in RGB.
    pub rgb: bool,
    /// Whether the stored values have more than 8 bits.
    pub deep: bool,
    /// Range of the stored values: `tv` (limited) or `pc` (full).
    pub range: Option<String>,
    /// Matrix between RGB and the stored colors.
    pub matrix: Option<String>,
    /// Transfer function.
    pub transfer: Option<String>,
    /// Primary colors.
    pub primaries: Option<String>,
    /// Width of a pixel divided by its height.
    pub pixel_shape: Option<Ratio>,
    /// The visible part of the pictures, if the container hides another.
    #[serde(default)]
    pub crop: Option<Crop>,
    /// Rotation and mirroring.
    pub orientation: Orientation,
    /// Whether ffmpeg does not know the orientation, and therefore does not apply it by itself.
    #[serde(default)]
    pub is_orientation_unreported: bool,
    /// The field that is displayed first, if the pictures are interlaced.
    pub fields: Option<FieldOrder>,
    /// The metadata of an HDR film.
    pub hdr: Hdr,
    /// Whether the pictures are marked as views for two eyes, or as the projection of a sphere.
    #[serde(default)]
    pub is_3d_or_360: bool,
    /// Whether the aspect ratio changes within the film. The header does not show it.
    #[serde(default)]
    pub changes_aspect: bool,
    /// Whether the pictures are HDR, and are displayed in BT.709 because of `--sdr`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_tone_mapped: bool,
}

/// The visible part of a picture, in pixels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crop {
    /// The hidden columns and lines: left, top, right and bottom.
    pub margins: [u32; 4],
    /// The visible columns.
    pub width: u32,
    /// The visible lines.
    pub height: u32,
}

impl Crop {
    /// Returns the part of a picture within these margins: left, top, right and bottom. Returns `None` if it is the whole
    /// picture or nothing.
    pub fn new([width, height]: [u32; 2], margins: [u32; 4]) -> Option<Self> {
        let [left, top, right, bottom] = margins;
        let rest = |side: u32, a, b| side.checked_sub(a)?.checked_sub(b).filter(|it| *it > 0);
        (margins != [0; 4]).then_some(Self {
            margins,
            width: rest(width, left, right)?,
            height: rest(height, top, bottom)?,
        })
    }

    /// Returns the width and the height of the whole picture.
    pub fn stored(self) -> [u32; 2] {
        let [left, top, right, bottom] = self.margins;
        [left + self.width + right, top + self.height + bottom]
    }

    /// Whether it is within a picture of this size. It is not if the decoder has already removed the margins.
    pub fn is_part_of(self, [width, height]: [u32; 2]) -> bool {
        self.margins[0] + self.width <= width
            && self.margins[1] + self.height <= height
            && (self.width, self.height) != (width, height)
    }

    /// The filter that removes the margins, unless ffmpeg 7.1 or newer has already done so.
    pub fn filter(self) -> String {
        let [left, top, right, bottom] = self.margins;
        let is_whole = format!("gte(iw,{})*gte(ih,{})", self.stored()[0], self.stored()[1]);
        let (columns, lines) = (left + right, top + bottom);
        // The filter moves the area into the picture.
        format!("crop='iw-{is_whole}*{columns}':'ih-{is_whole}*{lines}':{left}:{top}:exact=1")
    }
}

/// The static metadata of HDR10.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hdr {
    /// The display on which the film was graded: x and y of green, blue, red and white, and the highest and lowest
    /// luminance in cd/m².
    pub display: Option<[[f64; 2]; 5]>,
    /// The highest brightness of a pixel and of a frame, in cd/m².
    pub light: Option<(u32, u32)>,
    /// Whether the colors are wrong without the dynamic metadata of Dolby Vision, as in its profile 5.
    pub needs_dolby_vision: bool,
}

/// The field of an interlaced picture that is displayed first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FieldOrder {
    /// The field with the first line.
    TopFirst,
    /// The field with the second line.
    BottomFirst,
}

impl FieldOrder {
    /// The name that ffmpeg's filters and x264 use.
    pub fn name(self) -> &'static str {
        match self {
            Self::TopFirst => "tff",
            Self::BottomFirst => "bff",
        }
    }
}

/// Rotation by quarter turns and mirroring, as steps in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orientation {
    /// Rows become columns.
    pub transposed: bool,
    /// Left and right are exchanged.
    pub mirrored: bool,
    /// Top and bottom are exchanged.
    pub flipped: bool,
}

impl Orientation {
    /// Reads the display matrix of ffprobe: three lines of an offset, a colon, and three numbers.
    pub fn from_matrix(text: &str) -> Option<Self> {
        let mut rows = text.lines().filter_map(|line| {
            let (_, row) = line.split_once(':')?;
            let mut numbers = row.split_whitespace().map(str::parse::<i64>);
            Some((numbers.next()?.ok()?, numbers.next()?.ok()?))
        });
        let ((a, b), (c, d)) = (rows.next()?, rows.next()?);
        Some(Self::nearest([a, b, c, d].map(|it| it as f64)))
    }

    /// Reads the pose of Matroska, in degrees. Half a turn of `yaw` mirrors, and half a turn of `pitch` flips. `roll` then
    /// rotates counterclockwise.
    pub fn from_pose(yaw: f64, pitch: f64, roll: f64) -> Self {
        let [x, y] = [yaw, pitch].map(|it| it.to_radians().cos().signum());
        let (sin, cos) = roll.to_radians().sin_cos();
        Self::nearest([x * cos, -x * sin, y * sin, y * cos])
    }

    /// Returns the orientation that is nearest to displaying the point (x, y) at (ax + cy, bx + dy).
    fn nearest([a, b, c, d]: [f64; 4]) -> Self {
        let transposed = a.abs() < b.abs();
        let (x, y) = if transposed { (c, b) } else { (a, d) };
        Self {
            transposed,
            mirrored: x < 0.0,
            flipped: y < 0.0,
        }
    }

    /// The filters that apply it.
    pub fn filters(self) -> impl Iterator<Item = String> {
        [
            (self.transposed, "transpose=cclock_flip"),
            (self.mirrored, "hflip"),
            (self.flipped, "vflip"),
        ]
        .into_iter()
        .filter(|(applies, _)| *applies)
        .map(|(_, filter)| filter.to_owned())
    }
}

impl Appearance {
    /// Whether the transfer function is one of HDR: PQ or HLG.
    pub fn is_hdr(&self) -> bool {
        matches!(self.transfer.as_deref(), Some("smpte2084" | "arib-std-b67"))
    }

    /// Whether a result must have the static metadata of HDR10.
    pub(crate) fn keeps_hdr_metadata(&self) -> bool {
        (self.hdr.display.is_some() || self.hdr.light.is_some()) && !self.is_tone_mapped
    }

    /// The first filter for decoded pictures. They get the matrix of the stream, which a result states too: the decoders of
    /// VP8 and JPEG report their default even if the container states another.
    pub(crate) fn input_filter(&self) -> String {
        match self
            .matrix
            .as_deref()
            .filter(|matrix| !self.rgb && *matrix != "gbr")
        {
            Some(_) if self.has_unscalable_matrix() => format!("{HIDE_COLORS}:colorspace=unknown"),
            Some(matrix) => format!("{HIDE_COLORS}:colorspace={matrix}"),
            None => HIDE_COLORS.to_owned(),
        }
    }

    pub(crate) fn has_unscalable_matrix(&self) -> bool {
        self.matrix
            .as_deref()
            .is_some_and(|matrix| UNSCALABLE_MATRICES.contains(&matrix))
    }

    /// Returns the matrix that a result states.
    pub(crate) fn result_matrix(&self) -> Option<&str> {
        if self.rgb || self.is_tone_mapped {
            Some(MATRIX_FROM_RGB)
        } else {
            self.matrix.as_deref()
        }
    }

    /// Returns the transfer function and the primaries that a result states.
    pub(crate) fn result_colors(&self) -> (Option<&str>, Option<&str>) {
        if self.is_tone_mapped {
            (Some(BT709), Some(BT709))
        } else {
            (self.transfer.as_deref(), self.primaries.as_deref())
        }
    }

    /// Returns the appearance with which the checks read a result of this source.
    pub(crate) fn of_result(&self) -> Self {
        Self {
            crop: None,
            is_orientation_unreported: false,
            // The result must state its own matrix.
            matrix: (self.matrix.clone())
                .filter(|_| self.has_unscalable_matrix() && !self.is_tone_mapped),
            is_tone_mapped: false,
            ..self.clone()
        }
    }

    /// The filters that convert pictures to a rendition, with 10 bits if it is `deep`.
    pub fn filters(&self, rendition: &Rendition, deep: bool) -> Vec<String> {
        let (width, height, kept) = (rendition.width, rendition.height, rendition.fields);
        let mut filters = vec![self.input_filter()];
        if let (Some(order), None) = (self.fields, kept) {
            filters.push(format!("setfield={},bwdif=send_frame", order.name()));
        }
        filters.extend(self.crop.map(Crop::filter));
        filters.extend(self.orientation.filters());
        // The fast conversions of ffmpeg, which bitexact excludes, blur the colors of small films in 4:1:0.
        let mut scale = format!("scale={width}:{height}:flags=bicubic+bitexact:out_range=tv");
        let interlacing = if kept.is_some() { ":interl=1" } else { "" };
        if self.is_tone_mapped {
            let to_size = format!(
                "scale={width}:{height}:flags=bicubic+accurate_rnd+full_chroma_int{interlacing}"
            );
            filters.push(tone_map::filters(self, &to_size));
            scale.push_str(&format!(":out_color_matrix={MATRIX_FROM_RGB}"));
        } else if self.rgb {
            // ffmpeg ignores the matrix if it converts a palette.
            filters.push(format!("format=gbrp{}", if deep { "16" } else { "" }));
            scale.push_str(&format!(":out_color_matrix={MATRIX_FROM_RGB}"));
        } else if let Some(range) = &self.range {
            scale.push_str(&format!(":in_range={range}"));
        }
        scale.push_str(interlacing);
        let bits = if deep { "10" } else { "" };
        filters.extend([scale, format!("format=yuv420p{bits}")]);
        // Without a shape, `scale` would make up for the rounding of the size.
        if let Some(shape) = self.shape().or(Ratio::new(1, 1)) {
            filters.push(format!("setsar={shape}:max=65535"));
        }
        let unknown = "unknown";
        let (transfer, primaries) = self.result_colors();
        filters.push(format!(
            "setparams=range=tv:colorspace={}:color_trc={}:color_primaries={}:field_mode={}",
            self.result_matrix().unwrap_or(unknown),
            transfer.unwrap_or(unknown),
            primaries.unwrap_or(unknown),
            kept.map_or("prog", FieldOrder::name),
        ));
        filters
    }

    /// Returns the shape of the pixels of the film.
    pub fn shape(&self) -> Option<Ratio> {
        match self.orientation.transposed {
            true => self.pixel_shape.map(Ratio::inverse),
            false => self.pixel_shape,
        }
    }

    /// The order of the fields, if a film with this height can keep them. Pictures are deinterlaced if their lines move,
    /// or if H.264 cannot store them as fields, which need an even number of lines each.
    pub fn kept_fields(&self, height: u32) -> Option<FieldOrder> {
        // The colors of both fields repeat after four lines.
        let is_shifted = self.crop.is_some_and(|it| it.margins[1] % 4 != 0);
        let moved = self.orientation.transposed || self.orientation.flipped || is_shifted;
        self.fields.filter(|_| !moved && height.is_multiple_of(4))
    }

    /// The size of the film: the same for all chunks even if the source changes it, and even, as 4:2:0 needs.
    pub fn size(&self, width: u32, height: u32) -> (u32, u32) {
        let [width, height] = [width, height].map(|side| side.saturating_add(1) & !1);
        match self.orientation.transposed {
            true => (height, width),
            false => (width, height),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matrix([a, b, c, d]: [i64; 4]) -> String {
        let one = 65536;
        format!(
            "\n00000000: {} {} 0\n00000001: {} {} 0\n00000002: 0 0 1073741824\n",
            a * one,
            b * one,
            c * one,
            d * one
        )
    }

    #[test]
    fn a_crop_that_moves_lines_to_other_fields_needs_deinterlacing() {
        let kept = |top| {
            let appearance = Appearance {
                fields: Some(FieldOrder::TopFirst),
                crop: Crop::new([720, 488], [0, top, 0, 8 - top]),
                ..Appearance::default()
            };
            appearance.kept_fields(480).is_some()
        };
        assert_eq!([0, 1, 2, 4].map(kept), [true, false, false, true]);
    }

    #[test]
    fn a_display_matrix_can_rotate_and_mirror() {
        for (numbers, filters) in [
            ([1, 0, 0, 1], ""),
            ([-1, 0, 0, 1], "hflip"),
            ([1, 0, 0, -1], "vflip"),
            ([-1, 0, 0, -1], "hflip,vflip"),
            ([0, 1, -1, 0], "transpose=cclock_flip,hflip"),
            ([0, -1, 1, 0], "transpose=cclock_flip,vflip"),
            ([0, 1, 1, 0], "transpose=cclock_flip"),
            ([0, -1, -1, 0], "transpose=cclock_flip,hflip,vflip"),
        ] {
            let orientation = Orientation::from_matrix(&matrix(numbers)).unwrap();
            let steps: Vec<String> = orientation.filters().collect();
            assert_eq!(steps.join(","), filters, "{numbers:?}");
        }
        assert_eq!(Orientation::from_matrix("nonsense"), None);
    }
}
