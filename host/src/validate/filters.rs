//! Validation of the sampling parameters: temperature, min-p and top-p.

use crate::error::{ArgumentName, Error};
use crate::float_mode::in_default_float_mode;

/// The valid range of a sampling parameter, which is `0.0..=max`.
#[derive(Clone, Copy)]
pub(crate) struct ParameterRange {
    argument: ArgumentName,
    max: f32,
    /// The words that follow "it must" in the error message.
    required: &'static str,
}

pub(crate) const TEMPERATURE_RANGE: ParameterRange =
    ParameterRange { argument: ArgumentName::Temperature, max: f32::INFINITY, required: "be 0 or more" };

/// The ranges of the temperature, min-p and top-p, in that order.
pub(crate) const FILTER_RANGES: [ParameterRange; 3] = [
    TEMPERATURE_RANGE,
    ParameterRange { argument: ArgumentName::MinP, max: 1.0, required: "be from 0 to 1" },
    ParameterRange { argument: ArgumentName::TopP, max: 1.0, required: "be from 0 to 1" },
];

/// Checks the per-row values of the temperature, min-p and top-p, which are given in that order.
///
/// # Errors
///
/// Returns [`Error::BadParameter`] for the first value that is out of range or NaN.
pub fn check_filters(parameters: [&[f32]; 3]) -> Result<(), Error> {
    in_default_float_mode(|| {
        parameters.into_iter().zip(FILTER_RANGES).try_for_each(|(values, range)| {
            values
                .iter()
                .enumerate()
                .try_for_each(|(row, &value)| check_parameter_range(range, Some(row), value))
        })
    })
}

/// Checks that `value` is within the range, which a NaN never is. `segment` is only used in the error.
#[inline]
pub(crate) fn check_parameter_range(
    ParameterRange { argument, max, required }: ParameterRange,
    segment: Option<usize>,
    value: f32,
) -> Result<(), Error> {
    if (0.0..=max).contains(&value) {
        return Ok(());
    }
    Err(Error::BadParameter { argument, segment, required, value: value.to_string() })
}
