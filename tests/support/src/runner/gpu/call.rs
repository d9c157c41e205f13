//! Turns a request into the typed call on device buffers.
//!
//! The keys are passed as a cudarc view and everything else as raw addresses, so that every call mixes both
//! kinds of buffer.

use super::GpuRunner;
use super::buffer::{Buffer, Guard};
use crate::key::TestKey;
use crate::layout::named_fill;
use crate::request::Filling;
use crate::request::{Direction, Int, Request, Written};
use crate::runner::arguments::{AnySegments, Arguments, Buffers};
use crate::runner::numbers::{Ints, Stored, Typed};
use crate::runner::options::{assert_options_are_supported, with_nan_order_and_fill, with_options};
use crate::runner::{Extra, Inputs, Outputs, PayloadOut};
use cluster_topk::args::Argument;
use cluster_topk::cudarc::driver::CudaView;
use cluster_topk::gpu::{DeviceMemory, DeviceView, DeviceViewMut};
use cluster_topk::memory::Input;
use cluster_topk::{Error, Segments};
use cluster_topk::{
    max_indices, max_keys, max_keys_and_indices, max_pairs, min_indices, min_keys, min_keys_and_indices,
    min_pairs,
};

/// Elements in front of a buffer, of which the seed chooses.
const INPUT_LEADS: &[usize] = &[0, 1, 3, 16];
const OUTPUT_LEADS: &[usize] = &[3, 0, 1, 5];

/// Makes the call that `request` describes, and checks that it wrote neither to a guard nor to an input.
pub(crate) fn call<K: TestKey>(
    runner: &GpuRunner,
    request: &Request,
    inputs: Inputs<'_, K>,
    out: &mut Outputs<K>,
) -> Result<(), Error> {
    assert_options_are_supported(request);
    let stream = runner.gpu.stream();
    let seed = request.seed;
    // Keys that would win in one direction or the other: a key read from outside spoils the answer.
    let sign = 1u64 << (K::BITS - 1);
    let extremes = [u64::MAX, 0, sign - 1, sign].map(K::from_bits64);
    let fill = bytemuck::cast_slice(&extremes);
    let guard = Guard { lead: runner.lead(INPUT_LEADS, seed), width: size_of::<K>(), fill };
    let keys = Buffer::input(stream, bytemuck::cast_slice(inputs.keys), guard);
    let values = Buffer::input(stream, inputs.values.as_slice(), Guard { width: 1, ..guard });
    let buffers = Buffers::of(request, &|seed, int, numbers| Numbers::upload(runner, seed, int, numbers));
    if let Some(change) = runner.change_keys {
        change(keys.allocation(), size_of::<K>());
    }

    let lead = runner.lead(OUTPUT_LEADS, seed);
    let keys_guard = Guard { lead, width: size_of::<K>(), fill: &[0xA5] };
    let payload_width = match out.payload {
        PayloadOut::U32(_) | PayloadOut::I32(_) => 4,
        PayloadOut::I64(_) => 8,
        PayloadOut::None | PayloadOut::Values(..) => 1,
    };
    let payload_guard = Guard { width: payload_width, ..keys_guard };
    let keys_out = Buffer::output(stream, bytemuck::cast_slice(&out.keys), keys_guard);
    let payload_out = Buffer::output(stream, payload_bytes(&mut out.payload), payload_guard);
    let mut extra = out.extra.map(
        |keys| Buffer::output(stream, bytemuck::cast_slice(keys), keys_guard),
        |numbers| Buffer::output(stream, bytemuck::cast_slice(numbers), Guard { width: 4, ..keys_guard }),
    );

    let view = keys.view::<K>();
    let call = Call {
        runner,
        request,
        keys: &view,
        arguments: buffers.arguments(request),
        extra: extra.map(
            // SAFETY: it is next used by `download`, on the call's stream.
            |keys| unsafe { keys.view_mut(stream) },
            // SAFETY: as above.
            |numbers| unsafe { numbers.view_mut(stream) },
        ),
        values: values.address(stream),
        keys_out: keys_out.address(stream),
        payload_out: payload_out.address(stream),
        len: out.len,
    };
    let result = match buffers.segments(request, &view) {
        AnySegments::Rows(rows) => call.outputs(rows),
        AnySegments::Others(segments) => call.outputs(segments),
    };

    if runner.change_keys.is_none() {
        keys.unchanged(stream, "keys");
    }
    values.unchanged(stream, "values");
    for (name, numbers) in buffers.named() {
        numbers.buffer.unchanged(stream, name);
    }
    bytemuck::cast_slice_mut(&mut out.keys).copy_from_slice(&keys_out.download(stream, "key output"));
    payload_bytes(&mut out.payload).copy_from_slice(&payload_out.download(stream, "payload output"));
    out.extra = extra.map(
        |keys| elements(&keys.download(stream, "k-th keys")),
        |numbers| elements(&numbers.download(stream, "counts or raw indices")),
    );
    result
}

fn elements<T: bytemuck::Pod>(bytes: &[u8]) -> Vec<T> {
    bytes.chunks_exact(size_of::<T>()).map(bytemuck::pod_read_unaligned).collect()
}

fn payload_bytes(payload: &mut PayloadOut) -> &mut [u8] {
    match payload {
        PayloadOut::None => &mut [],
        PayloadOut::U32(out) => bytemuck::cast_slice_mut(out),
        PayloadOut::I32(out) => bytemuck::cast_slice_mut(out),
        PayloadOut::I64(out) => bytemuck::cast_slice_mut(out),
        PayloadOut::Values(_, out) => out.as_mut_slice(),
    }
}

/// A list of numbers on the device.
#[derive(Debug)]
struct Numbers {
    buffer: Buffer,
    address: u64,
    int: Int,
    len: usize,
}

impl Numbers {
    fn upload(runner: &GpuRunner, seed: u64, int: Int, values: &[i128]) -> Self {
        let stream = runner.gpu.stream();
        let ints = Ints::new(int, values);
        let width = ints.bytes().len() / values.len().max(1);
        let buffer = Buffer::input(
            stream,
            ints.bytes(),
            Guard { lead: runner.lead(INPUT_LEADS, seed), width, fill: &[0x7F] },
        );
        Self { address: buffer.address(stream), buffer, int, len: values.len() }
    }
}

impl Stored for Numbers {
    type Memory = DeviceMemory;
    fn get<T: Typed>(&self) -> impl Input<'_, Elem = T, Memory = DeviceMemory> {
        assert_eq!(T::INT, self.int);
        // SAFETY: `len` numbers of this type were copied to the buffer, which the view borrows; nothing
        // writes it.
        unsafe { DeviceView::<'_, T>::from_raw(self.address, self.len) }
    }
}

/// A call of which the segments are known next, then the outputs.
struct Call<'a, K> {
    runner: &'a GpuRunner,
    request: &'a Request,
    keys: &'a CudaView<'a, K>,
    arguments: Arguments<'a, DeviceMemory>,
    extra: Extra<DeviceViewMut<'a, K>, DeviceViewMut<'a, u32>>,
    /// Addresses.
    values: u64,
    keys_out: u64,
    payload_out: u64,
    /// Elements of each output.
    len: usize,
}

/// Sets what is optional, and runs; a macro, because the type of a request is of no interest. Each `$more`
/// adds what only some outputs can have.
macro_rules! run {
    ($call:ident, $largest:ident, $smallest:ident, ($($argument:expr),*), ($($fill:expr),*) $(, $more:expr)*) => {{
        let entry = match $call.request.direction {
            Direction::Largest => $largest,
            Direction::Smallest => $smallest,
        };
        let mut typed = with_nan_order_and_fill(entry($($argument),*), $call.request);
        $(typed = $more(typed);)*
        if let Some(pitch) = $call.request.output_pitch {
            typed = typed.output_pitch(pitch);
        }
        if $call.request.fill == Filling::Named {
            typed = typed.fill_with($($fill),*);
        }
        $call.runner.under($call.request, typed)
    }};
}

impl<'a, K: TestKey> Call<'a, K> {
    fn keys_out(&self) -> DeviceViewMut<'a, K> {
        // SAFETY: the output holds `len` keys, nothing else uses it until the stream is synchronised.
        unsafe { DeviceViewMut::from_raw(self.keys_out, self.len) }
    }

    fn payload_out<T>(&self) -> DeviceViewMut<'a, T> {
        // SAFETY: the output holds `len` elements of the type that `written` says, which is `T`; as above.
        unsafe { DeviceViewMut::from_raw(self.payload_out, self.len) }
    }

    /// The values beside the keys; bytes, because they may lie anywhere.
    fn values<const W: usize>(&self) -> DeviceView<'a, [u8; W]> {
        // SAFETY: there are as many values of `W` bytes as keys, and nothing writes them.
        unsafe { DeviceView::from_raw(self.values, self.keys.len()) }
    }

    /// Any output.
    fn outputs<S: Argument<'a, DeviceMemory>>(
        self,
        segments: Segments<'a, K, DeviceMemory, S>,
    ) -> Result<(), Error> {
        let arguments = self.arguments;
        let k = arguments.k;
        let (fill_key, fill_value, fill_index) = named_fill::<K>(self.request.seed);
        macro_rules! pairs {
            ($width:literal) => {{
                let value: [u8; $width] =
                    fill_value.to_le_bytes()[..$width].try_into().expect("the slice is that long");
                let (values, out) = (self.values::<$width>(), self.payload_out::<[u8; $width]>());
                run!(
                    self,
                    max_pairs,
                    min_pairs,
                    (segments, values, k, self.keys_out(), out),
                    (fill_key, value)
                )
            }};
        }
        macro_rules! indexed {
            ($i:ty $(, $more:expr)?) => {{
                let (out, index) = (self.payload_out::<$i>(), fill_index as $i);
                if self.request.written.keys() {
                    let keys = self.keys_out();
                    run!(
                        self,
                        max_keys_and_indices,
                        min_keys_and_indices,
                        (segments, k, keys, out),
                        (fill_key, index),
                        |call| arguments.with_index_map(call)
                        $(, $more)?
                    )
                } else {
                    run!(self, max_indices, min_indices, (segments, k, out), (index), |call| arguments.with_index_map(call))
                }
            }};
        }
        use crate::request::IndexType as I;
        match self.request.written {
            Written::Keys => run!(self, max_keys, min_keys, (segments, k, self.keys_out()), (fill_key)),
            Written::Indices(I::U32) | Written::KeysAndIndices(I::U32) => {
                indexed!(u32, |call| with_options(call, &self.request.options, arguments.mask, self.extra))
            }
            Written::Indices(I::I32) | Written::KeysAndIndices(I::I32) => indexed!(i32),
            Written::Indices(I::I64) | Written::KeysAndIndices(I::I64) => indexed!(i64),
            Written::Pairs(1) => pairs!(1),
            Written::Pairs(2) => pairs!(2),
            Written::Pairs(3) => pairs!(3),
            Written::Pairs(4) => pairs!(4),
            Written::Pairs(8) => pairs!(8),
            Written::Pairs(12) => pairs!(12),
            Written::Pairs(16) => pairs!(16),
            Written::Pairs(other) => panic!("there is no instance of values of {other} bytes"),
        }
    }
}
