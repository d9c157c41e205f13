//! Sampling parameters, such as a temperature or a seed, which have one value for all rows or one per row.

use crate::args::{Deferred, DeferredSequence, Number};
use crate::error::{BufferName, Error};
use crate::memory::{HostMemory, Memory};
use crate::validate::check_buffer_len;
use crate::validate::filters::{ParameterRange, check_parameter_range};

/// A sampling parameter that is either a scalar or [read from a buffer](IntoParameter). Use this type to
/// choose between the two at run time.
#[derive(Clone, Copy)]
pub struct Parameter<'a, T: Copy + 'a, M: Memory>(pub(super) ParameterSource<'a, T, M>);

#[derive(Clone, Copy)]
pub(super) enum ParameterSource<'a, T: Copy + 'a, M: Memory> {
    /// One value for all rows, which the host knows.
    Immediate(T),
    /// One value for all rows, in the first element of a buffer.
    Shared(M::View<'a, T>),
    /// A buffer with one value for each row.
    PerRow(M::View<'a, T>),
}

impl<'a, T: Copy + 'a, M: Memory> Parameter<'a, T, M> {
    pub(super) const fn is_per_row(&self) -> bool {
        matches!(self.0, ParameterSource::PerRow(_))
    }

    pub(super) const fn immediate(&self) -> Option<T> {
        if let ParameterSource::Immediate(value) = self.0 { Some(value) } else { None }
    }

    /// Checks that the parameter's buffer, if it has one, is long enough for `rows` rows.
    pub(super) fn check_buffer_len(&self, buffer: BufferName, rows: usize) -> Result<(), Error> {
        match &self.0 {
            ParameterSource::Immediate(_) => Ok(()),
            ParameterSource::Shared(view) => {
                check_buffer_len(buffer, rows.min(1) as u128, M::view_len::<T>(view))
            }
            ParameterSource::PerRow(view) => check_buffer_len(buffer, rows as u128, M::view_len::<T>(view)),
        }
    }
}

impl<T: Copy> Parameter<'_, T, HostMemory> {
    /// Returns the value for `row`. [`check_buffer_len`](Self::check_buffer_len) must have succeeded.
    pub(super) fn value_for_row(&self, row: usize) -> T {
        match self.0 {
            ParameterSource::Immediate(value) => value,
            ParameterSource::Shared(value) => value[0],
            ParameterSource::PerRow(values) => values[row],
        }
    }
}

impl<M: Memory> Parameter<'_, f32, M> {
    /// Checks the length of the parameter's buffer or, for a scalar that the host knows, that it is within
    /// `range`. The values in a buffer are not read.
    pub(super) fn validate(
        &self,
        buffer: BufferName,
        range: ParameterRange,
        rows: usize,
    ) -> Result<(), Error> {
        self.check_buffer_len(buffer, rows)?;
        self.immediate().map_or(Ok(()), |value| check_parameter_range(range, None, value))
    }
}

impl Parameter<'_, f32, HostMemory> {
    /// Checks that the value of each row is within `range`. [`validate`](Self::validate) must have succeeded.
    pub(super) fn check_buffer_values(&self, range: ParameterRange, rows: usize) -> Result<(), Error> {
        let is_per_row = self.is_per_row();
        let count = if is_per_row { rows } else { rows.min(1) };
        (0..count).try_for_each(|row| {
            check_parameter_range(range, is_per_row.then_some(row), self.value_for_row(row))
        })
    }
}

impl<T: Copy + core::fmt::Debug, M: Memory> core::fmt::Debug for Parameter<'_, T, M> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match &self.0 {
            ParameterSource::Immediate(value) => value.fmt(f),
            ParameterSource::Shared(_) => write!(f, "one number in {}", M::NAME),
            ParameterSource::PerRow(_) => write!(f, "one number per row in {}", M::NAME),
        }
    }
}

/// A type that can be passed as a sampling parameter, such as a temperature or a seed.
///
/// Pass a scalar `T` for all rows, a [`Deferred`] to read one value for all rows from a buffer, or a
/// [`DeferredSequence`] for one value per row. Buffers are read when the work runs, so their values can
/// change between launches of a CUDA graph.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be a parameter of type `{T}`",
    label = "expected `{T}`, `Deferred` or `DeferredSequence`",
    note = "write a number, `DeferredSequence::new(&values)` for one per row, or `Deferred::new(&value)` for one in memory",
    note = "a deferred parameter has no bounds, holds `{T}` and lies where the logits do, here in `{M}`"
)]
pub trait IntoParameter<'a, T: Copy + 'a, M: Memory> {
    /// Converts the value into a [`Parameter`].
    fn into_parameter(self) -> Parameter<'a, T, M>;
}

impl<'a, T: Copy + 'a, M: Memory> IntoParameter<'a, T, M> for Parameter<'a, T, M> {
    fn into_parameter(self) -> Self {
        self
    }
}

impl<'a, M: Memory> IntoParameter<'a, f32, M> for f32 {
    fn into_parameter(self) -> Parameter<'a, f32, M> {
        Parameter(ParameterSource::Immediate(self))
    }
}

impl<'a, M: Memory> IntoParameter<'a, u64, M> for u64 {
    fn into_parameter(self) -> Parameter<'a, u64, M> {
        Parameter(ParameterSource::Immediate(self))
    }
}

impl<'a, T: Number, M: Memory> IntoParameter<'a, T, M> for Deferred<'a, T, M> {
    fn into_parameter(self) -> Parameter<'a, T, M> {
        Parameter(ParameterSource::Shared(self.view))
    }
}

impl<'a, T: Number, M: Memory> IntoParameter<'a, T, M> for DeferredSequence<'a, T, M> {
    fn into_parameter(self) -> Parameter<'a, T, M> {
        Parameter(ParameterSource::PerRow(self.view))
    }
}
