//! `sample`.

use super::{Inputs, LOGITS, MaskedRows, Object, count, split, with_last};
use crate::buffer::{Addressed, Buffer};
use crate::dtype::{INTEGERS, with_type};
use crate::error::{raised, without_panic};
use crate::framework::Framework;
use cluster_topk::args::{Argument, DeferredSequence};
use cluster_topk::half::{bf16, f16};
use cluster_topk::sampling::{self, Draw, IntoParameter, Parameter, Sampling};
use cluster_topk::{ArgumentName, Error, KeyType, Logit};
use pyo3::prelude::*;

/// Returns the tokens, and the survivors with their probabilities if they are wanted.
#[pyfunction]
#[allow(clippy::too_many_arguments, reason = "those of the function in Python")]
pub(crate) fn sample<'py>(
    adapter: &Object<'py>,
    logits: &Object<'py>,
    k: i64,
    ks: Option<Object<'py>>,
    mask: Option<Object<'py>>,
    draw: [Object<'py>; 2],
    filters: [Object<'py>; 3],
    with_survivors: bool,
) -> PyResult<Vec<Object<'py>>> {
    let [seed, position] = draw;
    let [temperature, min_p, top_p] = filters;
    without_panic(|| {
        let (framework, logits) = Framework::of(adapter, "logits", logits, LOGITS)?;
        let ((shape, length), k) = (split(&logits)?, count("k", k)?);
        // Before the survivors are allocated.
        if k > length {
            let (argument, hi, value) = (ArgumentName::K, length as i128, k as i128);
            return Err(raised(Error::OutOfBounds { argument, segment: None, lo: 0, hi, value }));
        }
        let inputs = &mut Inputs::new(&framework);
        let mut integer =
            |name, object| Given::of(inputs, name, object, &shape, &[KeyType::I64, KeyType::U64], bits);
        let integers = [integer("seed", seed)?, integer("position", position)?];
        let mut float = |name, object| {
            Given::of(inputs, name, object, &shape, &[KeyType::F32], |number| number.extract())
        };
        let floats = [float("temperature", temperature)?, float("min_p", min_p)?, float("top_p", top_p)?];
        let ks = ks.map(|ks| inputs.of_shape("ks", ks, &shape, INTEGERS)).transpose()?;
        let rows = inputs.rows(logits, mask)?;

        let mut results = vec![framework.allocate(&shape, KeyType::I32, None)?];
        for dtype in [KeyType::I32, KeyType::F32].into_iter().filter(|_| with_survivors) {
            results.push(framework.allocate(&with_last(&shape, k), dtype, None)?);
        }
        let survivors = with_survivors.then(|| [results[1].buffer, results[2].buffer]);
        let call = Call { rows, k, ks, integers, floats, tokens: results[0].buffer, survivors };
        with_type!(rows.keys.dtype, K in [F32 f32, F16 f16, BF16 bf16] => {
            // SAFETY: the arrays live until this function returns, in the memory of the engine, and the results are new.
            run!(&framework, M => unsafe { call.sampling::<K, M>() }, with_workspace)
        })?;
        Ok(results.into_iter().map(|held| held.array.object).collect())
    })
}

/// The bits that an array of int64 or uint64 would have for the number.
fn bits(number: &Object<'_>) -> PyResult<u64> {
    number.extract().or_else(|_| number.extract().map(i64::cast_unsigned))
}

/// A parameter.
#[derive(Clone, Copy)]
enum Given<T> {
    Number(T),
    Shared(Buffer),
    Rows(Buffer),
}

impl<T: Copy> Given<T> {
    fn of<'py>(
        inputs: &mut Inputs<'_, 'py>,
        name: &'static str,
        object: Object<'py>,
        rows: &[usize],
        allowed: &[KeyType],
        number: fn(&Object<'py>) -> PyResult<T>,
    ) -> PyResult<Self> {
        // An array of one element is a number to Python, too, by a copy from its device.
        if !object.hasattr("__dlpack__")? {
            return number(&object).map(Self::Number);
        }
        let array = inputs.framework.import(name, object, allowed)?;
        if array.shape.is_empty() {
            return inputs.contiguous(array).map(Self::Shared);
        }
        array.expect_shape(rows)?;
        inputs.contiguous(array).map(Self::Rows)
    }

    /// # Safety
    ///
    /// The buffer is as [`Addressed::read`] requires.
    unsafe fn read<'a, M: Addressed>(self) -> Parameter<'a, T, M>
    where
        T: IntoParameter<'a, T, M> + 'a,
    {
        match self {
            Self::Number(number) => number.into_parameter(),
            // SAFETY: the caller's promise.
            Self::Shared(buffer) => Parameter::shared(unsafe { M::read(buffer) }),
            // SAFETY: as above.
            Self::Rows(buffer) => Parameter::rows(unsafe { M::read(buffer) }),
        }
    }
}

struct Call {
    rows: MaskedRows,
    k: usize,
    ks: Option<Buffer>,
    integers: [Given<u64>; 2],
    floats: [Given<f32>; 3],
    tokens: Buffer,
    survivors: Option<[Buffer; 2]>,
}

impl Call {
    /// # Safety
    ///
    /// The buffers lie in `M`, and are as [`Addressed`] requires for inputs and outputs. The logits are `K`s.
    unsafe fn sampling<'a, K: Logit, M: Addressed>(&self) -> Sampling<'a, 'a, K, M> {
        // SAFETY: the caller's promise, here and below. The import has checked the other types.
        let (rows, mask) = unsafe { self.rows.read::<K, M>() };
        let k = match self.ks {
            None => self.k.lower(),
            Some(ks) => with_type!(ks.dtype, T in integers => {
                // SAFETY: as above.
                DeferredSequence::new(unsafe { M::read::<T>(ks) }).bounds(0..=self.k).lower()
            }),
        };
        // SAFETY: as above.
        let [seed, position] = self.integers.map(|given| unsafe { given.read::<M>() });
        // SAFETY: as above.
        let [temperature, min_p, top_p] = self.floats.map(|given| unsafe { given.read::<M>() });
        // SAFETY: as above.
        let call = sampling::sample(rows, k, Draw { seed, position }, unsafe { M::written(self.tokens) });
        let mut call = call.temperature(temperature).min_p(min_p).top_p(top_p);
        if let Some([tokens, probabilities]) = self.survivors {
            // SAFETY: as above.
            call = call.survivors(unsafe { M::written(tokens) }, unsafe { M::written(probabilities) });
        }
        if let Some(mask) = mask { call.mask(mask) } else { call }
    }
}
