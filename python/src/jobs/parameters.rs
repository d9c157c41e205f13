//! The parameters of sampling: each is a number, or an array.

use crate::argument::{Argument, Arguments};
use crate::buffer::{Addressed, Buffer};
use crate::inputs::{Elements, Inputs, is_array, within};
use cluster_topk::args::{Deferred, DeferredSequence, LIMIT, Lowered, Number};
use cluster_topk::sampling::{Among, IntoParameter, Parameter};
use cluster_topk_abi::sampling::SamplingRule;
use pyo3::prelude::*;

/// Those that say which tokens survive.
pub(super) struct RowFilters {
    /// The columns of the survivors. They may exceed the vocabulary, so that one `k` gives one shape.
    pub(super) k: usize,
    /// The most candidates of a row.
    pub(super) candidates: usize,
    /// The lower bound of `ks`.
    least_k: usize,
    ks: Option<Buffer>,
    /// Temperature, min-p and top-p.
    floats: [Given<f32>; 3],
    pub(super) top_p_among: Among,
}

/// What a word of `log_probabilities` or `top_p_among` stands for.
pub(super) fn among(argument: Argument<'_>) -> PyResult<Among> {
    let words = [("survivors", Among::Survivors), ("vocabulary", Among::Vocabulary)];
    Ok(argument.choice(&words, |(word, _)| word)?.1)
}

/// Only a bound below the vocabulary's `length` rules out the rows whose top-k is off.
pub(crate) const fn least_k(max_k: usize, length: usize) -> usize {
    (max_k < length) as usize
}

impl RowFilters {
    /// Those for `rows` of `length` logits.
    pub(super) fn of<'py>(
        inputs: &mut Inputs<'_, 'py>,
        arguments: &Arguments<'py>,
        rows: &[usize],
        length: usize,
    ) -> PyResult<Self> {
        // The package has checked that a call has only one of them.
        let k = arguments.optional("k", |k| k.integer())?;
        let k = k.or(arguments.optional("max_k", |k| k.integer())?).unwrap_or(0);
        let candidates = SamplingRule::top_k(k as i64, length as u32) as usize;
        let k = if (1..=LIMIT.into()).contains(&k) { k as usize } else { length };
        let mut float =
            |name| Given::of(inputs, arguments.get(name)?, rows, Elements::FLOAT32, Argument::single);
        let floats = [float("temperature")?, float("min_p")?, float("top_p")?];
        let ks = arguments.optional("ks", |ks| inputs.of_shape(ks, rows, Elements::INTEGERS))?;
        let top_p_among = among(arguments.get("top_p_among")?)?;
        Ok(Self { k, candidates, least_k: least_k(candidates, length), ks, floats, top_p_among })
    }

    /// # Safety
    ///
    /// The buffers are as [`Addressed::read`] requires.
    pub(super) unsafe fn read<'a, M: Addressed>(&self) -> (Lowered<'a, M>, [Parameter<'a, f32, M>; 3]) {
        // SAFETY: the caller's promise.
        let k = unsafe { within(self.ks, self.least_k, self.candidates) };
        // SAFETY: as above.
        (k, self.floats.map(|given| unsafe { given.read::<M>() }))
    }
}

/// A parameter.
#[derive(Clone, Copy)]
pub(super) enum Given<T> {
    Number(T),
    Shared(Buffer),
    Rows(Buffer),
}

impl<T: Copy> Given<T> {
    pub(super) fn of<'py>(
        inputs: &mut Inputs<'_, 'py>,
        argument: Argument<'py>,
        rows: &[usize],
        elements: Elements,
        number: fn(&Argument<'py>) -> PyResult<T>,
    ) -> PyResult<Self> {
        if !is_array(&argument)? {
            return number(&argument).map(Self::Number);
        }
        let (buffer, is_shared) = inputs.each_or_shared(argument, rows, elements)?;
        Ok(if is_shared { Self::Shared(buffer) } else { Self::Rows(buffer) })
    }

    /// # Safety
    ///
    /// The buffer is as [`Addressed::read`] requires.
    pub(super) unsafe fn read<'a, M: Addressed>(self) -> Parameter<'a, T, M>
    where
        T: IntoParameter<'a, T, M> + Number,
    {
        match self {
            Self::Number(number) => number.into_parameter(),
            // SAFETY: the caller's promise.
            Self::Shared(buffer) => Deferred::new(unsafe { M::read(buffer) }).into_parameter(),
            // SAFETY: as above.
            Self::Rows(buffer) => DeferredSequence::new(unsafe { M::read(buffer) }).into_parameter(),
        }
    }
}
