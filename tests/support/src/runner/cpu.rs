//! The runner for the CPU engine. It turns a request into the typed call that a user would write.

use super::arguments::{AnySegments, Arguments, Buffers};
use super::numbers::Ints;
use super::options::{assert_options_are_supported, with_nan_order_and_fill, with_options};
use super::requirements::Spelling;
use super::{Inputs, Outputs, PayloadOut, Runner};
use crate::key::TestKey;
use crate::layout::named_fill;
use crate::request::Filling;
use crate::request::{Direction, Request, Written};
use cluster_topk::args::Argument;
use cluster_topk::env::{Cpu, Env};
use cluster_topk::memory::HostMemory;
use cluster_topk::{Error, Segments};
use cluster_topk::{
    max_indices, max_keys, max_keys_and_indices, max_pairs, min_indices, min_keys, min_keys_and_indices,
    min_pairs,
};

/// Runs requests on the CPU engine.
#[derive(Clone, Debug)]
pub struct CpuRunner {
    env: Env<Cpu>,
}

impl Default for CpuRunner {
    fn default() -> Self {
        Self { env: Env::cpu() }
    }
}

impl CpuRunner {
    /// Returns a runner with its own pool of `threads` threads.
    ///
    /// # Panics
    ///
    /// Panics if the threads cannot be started.
    #[must_use]
    pub fn with_threads(threads: usize) -> Self {
        Self { env: Env::new(Cpu::with_threads(threads).expect("a few threads can be started")) }
    }
}

impl Runner for CpuRunner {
    fn run<K: TestKey>(
        &self,
        request: &Request,
        inputs: Inputs<'_, K>,
        out: &mut Outputs<K>,
    ) -> Result<(), Error> {
        K::call_cpu(&self.env, request, inputs, out)
    }
}

/// Makes the call that `request` describes, and passes its requirement in the way that `R` defines.
///
/// # Errors
///
/// Returns the library's error.
pub(crate) fn call<K: TestKey, R: Spelling>(
    env: &Env<Cpu>,
    request: &Request,
    inputs: Inputs<'_, K>,
    out: &mut Outputs<K>,
) -> Result<(), Error> {
    assert_options_are_supported(request);
    let buffers = Buffers::of(request, &|_, int, numbers| Ints::new(int, numbers));
    let arguments = buffers.arguments(request);
    match buffers.segments(request, inputs.keys) {
        AnySegments::Rows(rows) => outputs::<K, R, _>(env, request, rows, arguments, inputs, out),
        AnySegments::Others(segments) => outputs::<K, R, _>(env, request, segments, arguments, inputs, out),
    }
}

/// Any output.
fn outputs<'a, K: TestKey, R: Spelling, S: Argument<'a, HostMemory>>(
    env: &Env<Cpu>,
    request: &Request,
    segments: Segments<'a, K, HostMemory, S>,
    arguments: Arguments<'a, HostMemory>,
    inputs: Inputs<'a, K>,
    out: &'a mut Outputs<K>,
) -> Result<(), Error> {
    let k = arguments.k;
    let (fill_key, fill_value, fill_index) = named_fill::<K>(request.seed);
    let Outputs { keys, payload, extra, .. } = out;
    // Each `$more` adds to the call what only some outputs can have.
    macro_rules! run {
        ($largest:ident, $smallest:ident, ($($argument:expr),*), ($($fill:expr),*) $(, $more:expr)*) => {{
            let call = match request.direction {
                Direction::Largest => $largest($($argument),*),
                Direction::Smallest => $smallest($($argument),*),
            };
            let mut call = with_nan_order_and_fill(call, request);
            $(call = $more(call);)*
            if let Some(pitch) = request.output_pitch {
                call = call.output_pitch(pitch);
            }
            if request.fill == Filling::Named {
                call = call.fill_with($($fill),*);
            }
            R::run(call, env, request.requirement)
        }};
    }
    macro_rules! pairs {
        ($out:ident, $v:ty) => {{
            let values: &'a [$v] = bytemuck::cast_slice(inputs.values.as_slice());
            let out: &'a mut [$v] = bytemuck::cast_slice_mut($out.as_mut_slice());
            let fill: $v = bytemuck::pod_read_unaligned(&fill_value.to_le_bytes()[..size_of::<$v>()]);
            run!(max_pairs, min_pairs, (segments, values, k, keys, out), (fill_key, fill))
        }};
    }
    macro_rules! indexed {
        ($out:ident, $i:ty $(, $more:expr)?) => {
            match request.written {
                Written::Indices(_) => run!(
                    max_indices,
                    min_indices,
                    (segments, k, $out),
                    (fill_index as $i),
                    |call| arguments.with_index_map(call)
                ),
                _ => run!(
                    max_keys_and_indices,
                    min_keys_and_indices,
                    (segments, k, keys, $out),
                    (fill_key, fill_index as $i),
                    |call| arguments.with_index_map(call)
                    $(, $more)?
                ),
            }
        };
    }
    match payload {
        PayloadOut::None => run!(max_keys, min_keys, (segments, k, keys), (fill_key)),
        PayloadOut::U32(out) => {
            let extra = extra.map(|keys| keys, |numbers| numbers);
            indexed!(out, u32, |call| with_options(call, &request.options, arguments.mask, extra))
        }
        PayloadOut::I32(out) => indexed!(out, i32),
        PayloadOut::I64(out) => indexed!(out, i64),
        PayloadOut::Values(1, out) => pairs!(out, u8),
        PayloadOut::Values(2, out) => pairs!(out, u16),
        PayloadOut::Values(3, out) => pairs!(out, [u8; 3]),
        PayloadOut::Values(4, out) => pairs!(out, f32),
        PayloadOut::Values(8, out) => pairs!(out, u64),
        PayloadOut::Values(12, out) => pairs!(out, [u8; 12]),
        PayloadOut::Values(16, out) => pairs!(out, u128),
        PayloadOut::Values(other, _) => panic!("there is no instance of values of {other} bytes"),
    }
}
