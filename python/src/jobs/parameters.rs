//! The parameters of sampling: each is a number, or an array.

use crate::argument::{Argument, NamedArguments};
use crate::buffer::{BorrowableMemory, Buffer};
use crate::inputs::{CallInputs, DtypeRule, is_array, lower_with_bounds};
use cluster_topk::args::{Deferred, DeferredSequence, LIMIT, LoweredArg, Number};
use cluster_topk::sampling::{Among, IntoParameter, Parameter};
use cluster_topk_abi::sampling::SamplingRule;
use pyo3::prelude::*;

/// Those that say which tokens survive.
pub(super) struct SamplingFilters {
    /// The columns of the survivors. They may exceed the vocabulary, so that one `k` gives one shape.
    pub(super) survivor_columns: usize,
    /// The most candidates of a row.
    pub(super) max_candidates: usize,
    /// The lower bound of `ks`.
    min_k: usize,
    ks: Option<Buffer>,
    /// Temperature, min-p and top-p.
    float_parameters: [ParameterValue<f32>; 3],
    pub(super) top_p_among: Among,
}

/// What a word of `log_probabilities` or `top_p_among` stands for.
pub(super) fn parse_among(argument: Argument<'_>) -> PyResult<Among> {
    let words = [("survivors", Among::Survivors), ("vocabulary", Among::Vocabulary)];
    Ok(argument.parse_choice(&words, |(word, _)| word)?.1)
}

/// Only a bound below the vocabulary's `length` rules out the rows whose top-k is off.
pub(crate) const fn min_allowed_k(max_k: usize, length: usize) -> usize {
    (max_k < length) as usize
}

impl SamplingFilters {
    /// Those for `rows` of `length` logits.
    pub(super) fn from_arguments<'py>(
        inputs: &mut CallInputs<'_, 'py>,
        arguments: &NamedArguments<'py>,
        rows: &[usize],
        length: usize,
    ) -> PyResult<Self> {
        // The package has checked that a call has only one of them.
        let k = arguments.optional("k", |k| k.to_integer())?;
        let k = k.or(arguments.optional("max_k", |k| k.to_integer())?).unwrap_or(0);
        let max_candidates = SamplingRule::effective_top_k(k as i64, length as u32) as usize;
        let survivor_columns = if (1..=LIMIT.into()).contains(&k) { k as usize } else { length };
        let mut float = |name| {
            ParameterValue::from_argument(
                inputs,
                arguments.get(name)?,
                rows,
                DtypeRule::FLOAT32,
                Argument::to_f32,
            )
        };
        let float_parameters = [float("temperature")?, float("min_p")?, float("top_p")?];
        let ks = arguments.optional("ks", |ks| inputs.import_with_shape(ks, rows, DtypeRule::INTEGERS))?;
        let top_p_among = parse_among(arguments.get("top_p_among")?)?;
        Ok(Self {
            survivor_columns,
            max_candidates,
            min_k: min_allowed_k(max_candidates, length),
            ks,
            float_parameters,
            top_p_among,
        })
    }

    /// # Safety
    ///
    /// The buffers are as [`BorrowableMemory::read`] requires.
    pub(super) unsafe fn to_parameters<'a, M: BorrowableMemory>(
        &self,
    ) -> (LoweredArg<'a, M>, [Parameter<'a, f32, M>; 3]) {
        // SAFETY: the caller's promise.
        let k = unsafe { lower_with_bounds(self.ks, self.min_k, self.max_candidates) };
        // SAFETY: as above.
        (k, self.float_parameters.map(|given| unsafe { given.to_parameter::<M>() }))
    }
}

/// A parameter.
#[derive(Clone, Copy)]
pub(super) enum ParameterValue<T> {
    Scalar(T),
    Shared(Buffer),
    PerRow(Buffer),
}

impl<T: Copy> ParameterValue<T> {
    pub(super) fn from_argument<'py>(
        inputs: &mut CallInputs<'_, 'py>,
        argument: Argument<'py>,
        rows: &[usize],
        elements: DtypeRule,
        number: fn(&Argument<'py>) -> PyResult<T>,
    ) -> PyResult<Self> {
        if !is_array(&argument)? {
            return number(&argument).map(Self::Scalar);
        }
        let (buffer, is_shared) = inputs.import_per_row_or_shared(argument, rows, elements)?;
        Ok(if is_shared { Self::Shared(buffer) } else { Self::PerRow(buffer) })
    }

    /// # Safety
    ///
    /// The buffer is as [`BorrowableMemory::read`] requires.
    pub(super) unsafe fn to_parameter<'a, M: BorrowableMemory>(self) -> Parameter<'a, T, M>
    where
        T: IntoParameter<'a, T, M> + Number,
    {
        match self {
            Self::Scalar(number) => number.into_parameter(),
            // SAFETY: the caller's promise.
            Self::Shared(buffer) => Deferred::new(unsafe { M::borrow_input(buffer) }).into_parameter(),
            // SAFETY: as above.
            Self::PerRow(buffer) => {
                DeferredSequence::new(unsafe { M::borrow_input(buffer) }).into_parameter()
            }
        }
    }
}
