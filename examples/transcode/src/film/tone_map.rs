//! The filters that convert HDR to BT.709.
//!
//! The signal becomes linear light in which the reference white of ITU-R BT.2408 is 1, gets the primaries of BT.709, and is
//! encoded for a display of BT.1886. Light up to a fifth of that white stays as it is, white gets 87% of the signal, and the
//! highlights share the rest. The mapping ignores the metadata of the film, so it is the same for each chunk and for the checks.
//! It needs neither `zscale` nor `libplacebo`, which many builds of ffmpeg lack.

use super::appearance::Appearance;

/// The filters of the mapping that a minimal build of ffmpeg can lack.
pub(crate) const NEEDED_FILTERS: [&str; 3] = ["lutrgb", "colorchannelmixer", "sidedata"];

/// The transfer function, the primaries and the matrix of the result, as ffmpeg names them.
pub(super) const BT709: &str = "bt709";

/// Turns a PQ signal in variable 0 into display light (table 4 of BT.2100). Reference white has 203 cd/m².
const PQ_TO_LIGHT: &str = "st(0,pow(ld(0),1/78.84375));\
    st(0,pow(max(ld(0)-0.8359375,0)/(18.8515625-18.6875*ld(0)),1/0.1593017578125)*10000/203)";
/// Turns an HLG signal in variable 0 into scene light (table 5 of BT.2100). Reference white has 75% of the signal.
const HLG_TO_LIGHT: &str = "st(0,if(lt(ld(0),0.5),ld(0)*ld(0)/3,(exp((ld(0)-0.55991073)/0.17883277)+0.28466892)/12)/0.26496)";
/// The exponent that turns the scene light of HLG into display light.
const HLG_SYSTEM_GAMMA: f64 = 1.2;
const DISPLAY_GAMMA: f64 = 2.4;

/// The most light between the two tables. They have 16 bits, so a wider range would make dark colors coarse.
const LIGHT_MAX: f64 = 2.0;
/// Fits the highlights into that range, and leaves all colors up to white exact for the change of the primaries.
const INTO_RANGE: Shoulder = Shoulder {
    knee: 1.0,
    limit: LIGHT_MAX,
};
/// Maps [`LIGHT_MAX`] to the white of the display.
const INTO_DISPLAY: Shoulder = Shoulder {
    knee: 0.2,
    limit: 1.64,
};

/// Linear BT.2020 to BT.709 (BT.2407), as the rows of `colorchannelmixer` with a column for alpha.
const FROM_BT2020: &str =
    "1.6605:-0.5876:-0.0728:0:-0.1246:1.1329:-0.0083:0:-0.0182:-0.1006:1.1187";
/// The same for Display P3.
const FROM_P3: &str = "1.2249:-0.2249:0:0:-0.0421:1.0421:0:0:-0.0196:-0.0786:1.0983";

/// The data of a frame from which an encoder would write HDR metadata.
const HDR_SIDE_DATA: [&str; 3] = [
    "MASTERING_DISPLAY_METADATA",
    "CONTENT_LIGHT_LEVEL",
    "DYNAMIC_HDR_PLUS",
];

/// A curve that keeps values up to `knee`, and then approaches `limit`.
struct Shoulder {
    knee: f64,
    limit: f64,
}

impl Shoulder {
    /// Returns the expression for the value in variable 0.
    fn expression(&self) -> String {
        let knee = self.knee;
        let room = self.limit - knee;
        format!("if(lt(ld(0),{knee}),ld(0),{knee}+{room}*(ld(0)-{knee})/(ld(0)-{knee}+{room}))")
    }
}

/// Returns the filters that convert pictures with this appearance to RGB in BT.709. They begin with `scale`, a filter with the
/// size and the flags of the caller, because smaller pictures take less time.
pub(super) fn filters(appearance: &Appearance, scale: &str) -> String {
    let is_hlg = appearance.transfer.as_deref() == Some("arib-std-b67");
    let (to_light, system_gamma) = if is_hlg {
        (HLG_TO_LIGHT, HLG_SYSTEM_GAMMA)
    } else {
        (PQ_TO_LIGHT, 1.0)
    };
    let mut filters = vec![
        format!("{scale}{}", input_options(appearance)),
        "format=gbrp16".to_owned(),
        table(&format!(
            "st(0,val/maxval);{to_light};maxval/{LIGHT_MAX}*{}",
            INTO_RANGE.expression()
        )),
    ];
    let mixture = match appearance.primaries.as_deref() {
        Some(BT709) => None,
        Some("smpte431" | "smpte432") => Some(FROM_P3),
        _ => Some(FROM_BT2020),
    };
    filters.extend(mixture.map(|rows| format!("colorchannelmixer={rows}")));
    filters.push(table(&format!(
        "st(0,pow({LIGHT_MAX}*val/maxval,{system_gamma}));maxval*pow({},1/{DISPLAY_GAMMA})",
        INTO_DISPLAY.expression()
    )));
    filters.extend(HDR_SIDE_DATA.map(|kind| format!("sidedata=delete:type={kind}")));
    filters.join(",")
}

/// Returns the options of `scale` that describe the stored values.
fn input_options(appearance: &Appearance) -> String {
    if appearance.rgb {
        return String::new();
    }
    let matrix = match appearance.matrix.as_deref() {
        Some(BT709) => BT709,
        Some("smpte170m" | "bt470bg") => "bt601",
        _ => "bt2020",
    };
    let range = appearance.range.as_deref().unwrap_or("tv");
    format!(":in_color_matrix={matrix}:in_range={range}")
}

/// Returns the filter that applies an expression to red, green and blue.
fn table(expression: &str) -> String {
    format!("lutrgb=r='{expression}':g='{expression}':b='{expression}'")
}
