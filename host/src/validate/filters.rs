//! The ranges of the filters of a draw.

use crate::error::{ArgumentName, Error};
use crate::float_mode::in_default_float_mode;

/// The range of a parameter: its name, its largest value, and the range in words. The smallest value is 0.
pub(crate) type ParameterRange = (ArgumentName, f32, &'static str);

pub(crate) const TEMPERATURE_RANGE: ParameterRange =
    (ArgumentName::Temperature, f32::INFINITY, "be 0 or more");

/// Those of temperature, min-p and top-p.
pub(crate) const FILTER_RANGES: [ParameterRange; 3] = [
    TEMPERATURE_RANGE,
    (ArgumentName::MinP, 1.0, "be from 0 to 1"),
    (ArgumentName::TopP, 1.0, "be from 0 to 1"),
];

/// Checks the temperatures, min-ps and top-ps of the rows.
///
/// # Errors
///
/// [`Error::BadParameter`].
pub fn check_filters(parameters: [&[f32]; 3]) -> Result<(), Error> {
    in_default_float_mode(|| {
        parameters.into_iter().zip(FILTER_RANGES).try_for_each(|(each, range)| {
            each.iter()
                .enumerate()
                .try_for_each(|(row, &value)| check_parameter_range(range, Some(row), value))
        })
    })
}

#[inline]
pub(crate) fn check_parameter_range(
    (argument, most, required): ParameterRange,
    segment: Option<usize>,
    value: f32,
) -> Result<(), Error> {
    if (0.0..=most).contains(&value) {
        return Ok(());
    }
    Err(Error::BadParameter { argument, segment, required, value: value.to_string() })
}
