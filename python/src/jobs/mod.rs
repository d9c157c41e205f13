//! What is built on the selection: sampling, routing and merging. `_jobs.py` describes the arguments.

/// Runs `$call`, in which `$M` is the memory of the framework's arrays, without the GIL. A call `with_workspace` gets one on a GPU.
///
/// `$call` is evaluated more than once, but only one of its values exists at a time. It may borrow `$state`.
macro_rules! run {
    ($framework:expr, $([$state:ident = $begun:expr])? $M:ident => $call:expr $(, $with_workspace:ident)?) => {{
        use crate::engine::{Engine, is_capturing, keeping_context};
        use cluster_topk::{Env, gpu::DeviceMemory, memory::HostMemory};
        let done = match Engine::of($framework)? {
            Engine::Cpu(cpu) => {
                type $M = HostMemory;
                $framework.py().detach(|| {
                    $(let mut $state = $begun;)?
                    $call.run(&Env::new(cpu.clone()))
                })
            }
            Engine::Gpu(gpu) => {
                type $M = DeviceMemory;
                let env = Env::gpu(gpu.clone());
                run!(@workspace $framework, { $(let mut $state = $begun;)? $call.workspace_bytes(&env) }, held, buffer $(, $with_workspace)?);
                $framework.py().detach(|| {
                    $(let mut $state = $begun;)?
                    keeping_context(|| match run!(@given $call, buffer $(, $with_workspace)?) {
                        // SAFETY: the engine is never dropped. The framework and the user keep the arrays of a graph, as for the framework's kernels.
                        call if is_capturing(gpu) => unsafe { call.capture(&env) },
                        call => call.run(&env),
                    })
                })
            }
        };
        done.map_err(crate::error::raised)
    }};
    (@workspace $framework:expr, $bytes:expr, $held:ident, $buffer:ident) => {};
    (@workspace $framework:expr, $bytes:expr, $held:ident, $buffer:ident, with_workspace) => {
        let bytes = $bytes.map_err(crate::error::raised)?;
        let $held = $framework.allocate(&[bytes], cluster_topk::KeyType::U8, None)?;
        let $buffer = $held.buffer;
    };
    (@given $call:expr, $buffer:ident) => { $call };
    (@given $call:expr, $buffer:ident, with_workspace) => {
        // SAFETY: a new array. The framework uses and frees its arrays in the order of its current stream, which is the engine's.
        $call.workspace(unsafe { <DeviceMemory as crate::buffer::Addressed>::written($buffer) })
    };
}

pub(crate) mod merge;
pub(crate) mod route;
pub(crate) mod sample;

use crate::array::{Array, Dims};
use crate::buffer::{Addressed, Buffer};
use crate::framework::{Framework, Held};
use crate::topk::rows::Rows;
use cluster_topk::{Key, KeyType, Mask, Segments};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

const LOGITS: &[KeyType] = &[KeyType::F32, KeyType::F16, KeyType::BF16];

type Object<'py> = Bound<'py, PyAny>;

/// A number that counts something.
fn count(name: &str, value: i64) -> PyResult<usize> {
    usize::try_from(value)
        .map_err(|_| PyValueError::new_err(format!("{name} is {value}: it must not be negative")))
}

/// The shape of an array without its last dimension, and that dimension.
fn split(array: &Array<'_>) -> PyResult<(Dims, usize)> {
    let name = array.name;
    let missing = || PyValueError::new_err(format!("{name} has no dimensions: it must have at least one"));
    array.shape.split_last().map(|(&length, rows)| (rows.into(), length)).ok_or_else(missing)
}

/// The shape of `rows` with `k` elements each.
fn with_last(rows: &[usize], k: usize) -> Dims {
    rows.iter().copied().chain([k]).collect()
}

/// Contiguous copies and other arrays that a call reads, kept until it has been made.
struct Inputs<'f, 'py> {
    framework: &'f Framework<'py>,
    kept: Vec<Array<'py>>,
}

impl<'f, 'py> Inputs<'f, 'py> {
    const fn new(framework: &'f Framework<'py>) -> Self {
        Self { framework, kept: Vec::new() }
    }

    fn contiguous(&mut self, array: Array<'py>) -> PyResult<Buffer> {
        let Held { array, buffer } = self.framework.contiguous(array)?;
        self.kept.push(array);
        Ok(buffer)
    }

    fn of_shape(
        &mut self,
        name: &'static str,
        object: Object<'py>,
        shape: &[usize],
        allowed: &[KeyType],
    ) -> PyResult<Buffer> {
        let array = self.framework.import(name, object, allowed)?;
        array.expect_shape(shape)?;
        self.contiguous(array)
    }

    /// The rows along the last dimension, which `x` has, and their mask.
    fn rows(&mut self, x: Array<'py>, mask: Option<Object<'py>>) -> PyResult<MaskedRows> {
        let (shape, _) = split(&x)?;
        let (rows, keys, copy) = Rows::of(self.framework, &x, shape.len(), true)?;
        let Rows::Pitched { count, length, pitch, stride } = rows else {
            unreachable!("rows with lengths are pitched")
        };
        self.kept.extend(copy.into_iter().chain([x]));
        let mask = mask.map(|mask| {
            let words = self.framework.import("mask", mask, &[KeyType::I32, KeyType::U32])?;
            let (of_words, width) = split(&words)?;
            if !of_words.is_empty() {
                words.expect_shape(&with_last(&shape, width))?;
            }
            PyResult::Ok((self.contiguous(words)?, (!of_words.is_empty()).then_some(width)))
        });
        Ok(MaskedRows { keys, count, length, pitch, stride, mask: mask.transpose()? })
    }
}

#[derive(Clone, Copy)]
struct MaskedRows {
    keys: Buffer,
    count: usize,
    length: usize,
    pitch: usize,
    stride: usize,
    /// With the words of a row, unless all rows share it.
    mask: Option<(Buffer, Option<usize>)>,
}

impl MaskedRows {
    /// # Safety
    ///
    /// The buffers are as [`Addressed::read`] requires, and the keys are `K`s.
    unsafe fn read<'a, K: Key, M: Addressed>(self) -> (Segments<'a, K, M, usize>, Option<Mask<'a, M>>) {
        // SAFETY: the caller's promise.
        let keys = unsafe { M::read::<K>(self.keys) };
        let mask = self.mask.map(|(words, pitch)| {
            // SAFETY: as above; words with a sign have the same bits.
            let words = unsafe { M::read::<u32>(words) };
            if let Some(pitch) = pitch { Mask::rows(words, pitch) } else { Mask::shared(words) }
        });
        (Segments::rows(keys, self.count, self.length).pitch(self.pitch).element_stride(self.stride), mask)
    }
}
