//! Numbers of any size and precision, as JSON allows them.
//!
//! A double cannot distinguish 1720000000000000000 from 1720000000000000001. Numbers are therefore compared by their exact
//! value, and added exactly, so that a sum does not depend on the order of the answers or on the shape of the tree of roots.

use super::RejectedAnswer;
use num_bigint::BigInt;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;

/// The maximum length of the text of a number in bytes. The text of every [`Sum`] is shorter.
pub(super) const TEXT_MAX: usize = 4_096;
/// The largest number of digits before the decimal point of a [`Sum`], and after it.
const DIGITS_MAX: u32 = 1_000;

/// The parts of a number: `-12.5e3` is negative, has the digits `12` and `5`, and the exponent 3.
struct Parts<'a> {
    negative: bool,
    whole: &'a str,
    fraction: &'a str,
    exponent: i64,
}

impl<'a> Parts<'a> {
    /// Splits the text of a JSON value. Returns `None` if the value is not a number, is too long, or has an exponent of more
    /// than 32 bits.
    fn read(text: &'a str) -> Option<Self> {
        let rest = text.strip_prefix('-').unwrap_or(text);
        if text.len() > TEXT_MAX || !rest.starts_with(|c: char| c.is_ascii_digit()) {
            return None;
        }
        let (mantissa, exponent) = rest.split_once(['e', 'E']).unwrap_or((rest, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        Some(Self {
            negative: text.starts_with('-'),
            whole,
            fraction,
            exponent: exponent.parse::<i32>().ok()?.into(),
        })
    }

    fn digits(&self) -> String {
        [self.whole, self.fraction].concat()
    }
}

/// A number to compare: `0.DIGITS · 10^magnitude`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Decimal {
    negative: bool,
    magnitude: i64,
    /// The digits without leading and trailing zeros. The number zero has no digits.
    digits: Box<str>,
}

impl Decimal {
    /// Reads the text of a JSON value, within the limits of [`Parts::read`].
    pub(super) fn read(text: &str) -> Option<Self> {
        let parts = Parts::read(text)?;
        let all = parts.digits();
        let digits = all.trim_start_matches('0');
        // Minus zero equals zero. Zero gets the lowest magnitude, so that it sorts below every positive number.
        let zero = digits.is_empty();
        let point = i64::try_from(digits.len()).ok()? - i64::try_from(parts.fraction.len()).ok()?;
        Some(Self {
            negative: parts.negative && !zero,
            magnitude: if zero {
                i64::MIN
            } else {
                point + parts.exponent
            },
            digits: digits.trim_end_matches('0').into(),
        })
    }

    /// Returns the size on the heap in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.digits.len()
    }
}

impl Ord for Decimal {
    fn cmp(&self, other: &Self) -> Ordering {
        let absolute = (self.magnitude, &self.digits).cmp(&(other.magnitude, &other.digits));
        match (self.negative, other.negative) {
            (false, false) => absolute,
            (true, true) => absolute.reverse(),
            (this, that) => that.cmp(&this),
        }
    }
}

impl PartialOrd for Decimal {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Decimal {
    /// Writes the same text for equal numbers. An integer with at most 40 trailing zeros is written without an exponent.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            magnitude, digits, ..
        } = self;
        let minus = if self.negative { "-" } else { "" };
        let places = usize::try_from(*magnitude).unwrap_or(0);
        match places.checked_sub(digits.len()) {
            _ if digits.is_empty() => f.write_str("0"),
            Some(zeros @ ..=40) => write!(f, "{minus}{digits}{:0<zeros$}", ""),
            _ => write!(f, "{minus}0.{digits}e{magnitude}"),
        }
    }
}

/// An exact sum: `mantissa / 10^fraction`. It is written with all its digits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Sum {
    mantissa: BigInt,
    fraction: u32,
}

impl Sum {
    /// Reads the text of a JSON value. Returns `None` if the value is not a number or has too many digits.
    pub(super) fn read(text: &str) -> Option<Self> {
        let parts = Parts::read(text)?;
        let mantissa: BigInt = parts.digits().parse().ok()?;
        let mantissa = if parts.negative { -mantissa } else { mantissa };
        let fraction = i64::try_from(parts.fraction.len()).ok()? - parts.exponent;
        let places = u32::try_from(fraction.unsigned_abs()).ok();
        let places = places.filter(|places| *places <= DIGITS_MAX)?;
        let sum = if fraction > 0 {
            Self {
                mantissa,
                fraction: places,
            }
        } else {
            Self {
                mantissa: mantissa * BigInt::from(10).pow(places),
                fraction: 0,
            }
        };
        sum.is_short().then_some(sum)
    }

    /// Whether there are at most about [`DIGITS_MAX`] digits before the decimal point. The check counts bits, and a digit has a
    /// little less than 10/3 bits.
    fn is_short(&self) -> bool {
        self.mantissa.bits() <= u64::from(DIGITS_MAX + self.fraction) * 10 / 3
    }

    /// Adds another sum.
    pub(super) fn add(&mut self, other: &Self) -> Result<(), RejectedAnswer> {
        let fraction = self.fraction.max(other.fraction);
        let mantissa = self.scaled(fraction).into_owned() + &*other.scaled(fraction);
        *self = Self { mantissa, fraction };
        if self.is_short() {
            return Ok(());
        }
        Err(RejectedAnswer::malformed(format!(
            "with this answer the sum has more than {DIGITS_MAX} digits"
        )))
    }

    /// Compares the values of two sums, so that `1` equals `1.0`.
    pub(super) fn compare(&self, other: &Self) -> Ordering {
        let fraction = self.fraction.max(other.fraction);
        self.scaled(fraction).cmp(&other.scaled(fraction))
    }

    /// Returns the mantissa of this sum with `fraction` decimal places, which must be at least as many as it has.
    fn scaled(&self, fraction: u32) -> Cow<'_, BigInt> {
        match fraction - self.fraction {
            0 => Cow::Borrowed(&self.mantissa),
            places => Cow::Owned(&self.mantissa * BigInt::from(10).pow(places)),
        }
    }

    /// Returns the size on the heap in bytes.
    pub(super) fn bytes(&self) -> usize {
        usize::try_from(self.mantissa.bits() / 8).unwrap_or(usize::MAX)
    }
}

impl fmt::Display for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fraction = self.fraction as usize;
        let digits = format!("{:0>1$}", self.mantissa.magnitude(), fraction + 1);
        let (whole, fraction) = digits.split_at(digits.len() - fraction);
        let minus = if self.mantissa < BigInt::ZERO {
            "-"
        } else {
            ""
        };
        let point = if fraction.is_empty() { "" } else { "." };
        write!(f, "{minus}{whole}{point}{fraction}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sum(texts: &[&str]) -> String {
        let mut sum = Sum::default();
        for text in texts {
            sum.add(&Sum::read(text).unwrap()).unwrap();
        }
        sum.to_string()
    }

    /// Numbers are ordered by their exact value, in each notation and of any size.
    #[test]
    fn numbers_are_compared_exactly() {
        let large = format!("1{}", "0".repeat(400));
        let ordered = [
            "-1e401",
            "-10",
            "-9.5",
            "-1e-400",
            "0",
            "1e-400",
            "0.1",
            "0.10000000000000000001",
            "9",
            "10",
            "9007199254740992",
            "9007199254740993",
            "12345678901234567890123",
            "12345678901234567890124",
            &large,
            "1.01e400",
            "1e2147483647",
        ];
        let read = |text: &str| Decimal::read(text).unwrap();
        assert!(ordered.windows(2).all(|pair| read(pair[0]) < read(pair[1])));
        for (a, b) in [
            ("1", "1.0"),
            ("100", "1E+2"),
            ("0.05", "5e-2"),
            ("-0", "0.0"),
            ("0e9", "0"),
            (&large, "1e400"),
        ] {
            assert_eq!(read(a), read(b));
            assert_eq!(read(a).to_string(), read(b).to_string());
        }
        assert_eq!(
            ["-120", "0", "1.50"].map(|text| read(text).to_string()),
            ["-120", "0", "0.15e1"]
        );
        let long = "1".repeat(TEXT_MAX + 1);
        for bad in [
            "",
            "-",
            "nan",
            "\"1\"",
            "null",
            "[1]",
            "1e2147483648",
            &long,
        ] {
            assert_eq!(Decimal::read(bad), None, "{bad}");
        }
    }

    /// Sums have all their digits.
    #[test]
    fn sums_are_exact() {
        assert_eq!(sum(&[]), "0");
        assert_eq!(sum(&["0.1", "0.2"]), "0.3");
        assert_eq!(sum(&["1e100", "1", "-1e100", "1e-3"]), "1.001");
        assert_eq!(
            sum(&["12345678901234567890123", "1"]),
            "12345678901234567890124"
        );
        assert_eq!(sum(&["-0.05", "-0"]), "-0.05");
        assert_eq!(sum(&["1e400"]).len(), 401);
        for bad in ["1e1001", "1e-1001", "9e2147483647"] {
            assert_eq!(Sum::read(bad), None, "{bad}");
        }
        // Another node can read the largest sum.
        let mut sum = Sum::read("9e1000").unwrap();
        let more = sum.clone();
        while sum.add(&more).is_ok() {
            assert_eq!(Sum::read(&sum.to_string()).as_ref(), Some(&sum));
        }
    }

    proptest::proptest! {
        #[test]
        fn the_order_and_the_grouping_do_not_change_the_result(
            values in proptest::collection::vec(-1e300_f64..1e300, 0..40), split in 0..40_usize
        ) {
            let texts: Vec<String> = values.iter().map(ToString::to_string).collect();
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            let (left, right) = texts.split_at(split.min(texts.len()));
            proptest::prop_assert_eq!(sum(&texts), sum(&[&*sum(right), &*sum(left)]));
        }
    }
}
