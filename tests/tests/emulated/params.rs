//! From a request as plain data to the parameters of a kernel: the library's own checks and arithmetic, on emulated memory.

use cluster_topk::gpu::lowering::{
    DeviceCall, DeviceShape, EligibleKeys, Fill, Integers, KthRegions, Lowered, Number, NumberSource,
    PayloadRegions, Region, SegmentsForm, lower,
};
use cluster_topk_abi::params::{KernelParams, ScalarType, ValueKind};
use cluster_topk_abi::requirement::Contract;
use cluster_topk_emulate::{Buffer, Memory, Use};
use cluster_topk_tests::key::TestKey;
use cluster_topk_tests::layout::fill;
use cluster_topk_tests::request::{
    self as test, Bound, Direction, Form, IndexType, Int, Order, Pair, Request, Requirement, Written,
};
use cluster_topk_tests::runner::{Inputs, Outputs, PayloadOut};

/// The parameters, and the buffers that they name.
pub(crate) struct Prepared {
    pub(crate) params: KernelParams,
    pub(crate) memory: Memory,
    pub(crate) keys_out: Option<Buffer>,
    pub(crate) values_out: Option<Buffer>,
    /// The longest segment there can be, and the largest k.
    pub(crate) max_size: u64,
    pub(crate) max_k: u64,
}

/// Element sizes of outputs, 0 where there is none.
pub(crate) fn output_widths<K>(out: &Outputs<K>) -> (usize, usize) {
    let values = match &out.payload {
        PayloadOut::None => 0,
        PayloadOut::U32(_) | PayloadOut::I32(_) => 4,
        PayloadOut::I64(_) => 8,
        PayloadOut::Values(width, _) => *width,
    };
    (if out.keys.is_empty() { 0 } else { size_of::<K>() }, values)
}

/// Makes the buffers of a call, and lowers it as the GPU engine does.
pub(crate) fn prepare<K: TestKey>(request: &Request, inputs: Inputs<'_, K>, out: &Outputs<K>) -> Prepared {
    let mut memory = Memory::new();
    // Anywhere that the alignment of the elements allows.
    let past = |seed: u64, align: usize| (seed % 7) * align as u64;
    let seed = request.seed;
    let (key_bytes, value_bytes) = output_widths(out);

    let keys =
        memory.add_at("keys", Use::Input, bytemuck::cast_slice(inputs.keys), past(seed, size_of::<K>()));
    let segments = match &request.form {
        Form::Single => SegmentsForm::Rows {
            count: 1,
            size: known(inputs.keys.len().div_ceil(request.stride) as i128),
            pitch: None,
        },
        Form::Rows { count, size, pitch } => SegmentsForm::Rows {
            count: *count as i128,
            size: number(&mut memory, "sizes", size),
            pitch: *pitch,
        },
        Form::Ragged { offsets, int, max_length } => SegmentsForm::Ragged {
            offsets: integers(&mut memory, "offsets", *int, offsets),
            max_length: max_length.map(Into::into),
        },
        Form::Windows { begins, ends, int, max_length } => SegmentsForm::Windows {
            begins: integers(&mut memory, "begins", *int, begins),
            ends: integers(&mut memory, "ends", *int, ends),
            max_length: max_length.map(Into::into),
        },
    };
    let k = number(&mut memory, "ks", &request.k);
    let keys_out = (key_bytes > 0).then(|| {
        let bytes = bytemuck::cast_slice(&out.keys);
        memory.add_at("keys out", Use::Output, bytes, past(seed / 7, key_bytes))
    });
    let bytes: &[u8] = match &out.payload {
        PayloadOut::None => &[],
        PayloadOut::U32(out) => bytemuck::cast_slice(out),
        PayloadOut::I32(out) => bytemuck::cast_slice(out),
        PayloadOut::I64(out) => bytemuck::cast_slice(out),
        PayloadOut::Values(_, out) => out.as_slice(),
    };
    // Values may lie anywhere.
    let is_values = matches!(request.written, Written::Pairs(_));
    let values = is_values.then(|| {
        let values = inputs.values.as_slice();
        Region {
            address: add_at(&mut memory, "values", Use::Input, values, seed / 49 % 9),
            len: values.len(),
        }
    });
    let values_out = (value_bytes > 0).then(|| {
        let align = if is_values { 1 } else { value_bytes };
        memory.add_at("values out", Use::Output, bytes, past(seed / 343, align))
    });
    // Of an output without elements nothing is written, wherever it is.
    let region =
        |buffer: Option<Buffer>, len| Region { address: buffer.map_or(0, |it| memory.address(it)), len };
    let payload = match (request.written, values) {
        (Written::Keys, _) => PayloadRegions::None,
        (Written::Pairs(width), Some(input)) => {
            PayloadRegions::Values { width, input, output: region(values_out, bytes.len()) }
        }
        (Written::Pairs(_), None) => unreachable!("they were added above"),
        (Written::Indices(index) | Written::KeysAndIndices(index), _) => PayloadRegions::Index {
            kind: match index {
                IndexType::U32 => ValueKind::IndexU32,
                IndexType::I32 => ValueKind::IndexI32,
                IndexType::I64 => ValueKind::IndexI64,
            },
            output: region(values_out, bytes.len() / value_bytes.max(1)),
        },
    };
    let call = DeviceCall {
        key_type: K::TYPE,
        direction: match request.direction {
            Direction::Largest => cluster_topk::Direction::Largest,
            Direction::Smallest => cluster_topk::Direction::Smallest,
        },
        contract: contract(request.requirement),
        keys: region(Some(keys), inputs.keys.len()),
        element_stride: request.stride,
        segments,
        k,
        keys_out: request.written.keys().then(|| region(keys_out, out.keys.len())),
        payload,
        kth: KthRegions::NONE,
        eligible: EligibleKeys::ALL,
        index_offset: None,
        has_unsigned_indices: false,
        page_table: None,
        output_pitch: request.output_pitch,
        keys_pitch: None,
        fill: request.fill.then(|| {
            let (key, value, index) = fill::<K>(request.seed);
            Fill { key: key.bits(), value: value.to_le_bytes(), index }
        }),
        indexer: cluster_topk::gpu::lower::Indexer::NONE,
        workspace: None,
    };
    let shape = DeviceShape::of(&call).unwrap_or_else(|error| panic!("{error}: {request:?}"));
    let Lowered { params, .. } =
        lower(&call, &shape, 0).unwrap_or_else(|error| panic!("{error}: {request:?}"));
    // What a buffer of so many keys can hold, whatever was declared.
    let max_size = shape.max_size.min(inputs.keys.len().div_ceil(request.stride) as u64);
    Prepared { params, memory, keys_out, values_out, max_size, max_k: shape.max_k }
}

fn add_at(memory: &mut Memory, name: &str, used: Use, bytes: &[u8], past: u64) -> u64 {
    let buffer = memory.add_at(name, used, bytes, past);
    memory.address(buffer)
}

const fn contract(requirement: Requirement) -> Contract {
    use cluster_topk_abi::requirement::{Determinism, OutputOrdering, TieBreak};
    let (determinism, tie_break) = match requirement.membership() {
        Pair::NotGuaranteed => (Determinism::NotGuaranteed, TieBreak::Unspecified),
        Pair::RunToRun => (Determinism::RunToRun, TieBreak::Unspecified),
        Pair::GpuToGpu => (Determinism::GpuToGpu, TieBreak::Unspecified),
        Pair::Smaller => (Determinism::GpuToGpu, TieBreak::PreferSmallerIndex),
        Pair::Larger => (Determinism::GpuToGpu, TieBreak::PreferLargerIndex),
    };
    let ordering = match requirement.ordering() {
        Order::Unsorted => OutputOrdering::Unsorted,
        Order::Sorted => OutputOrdering::Sorted,
        Order::StableSorted => OutputOrdering::StableSorted,
    };
    Contract { determinism, tie_break, ordering }
}

/// A number, in a buffer of its own where it lies in memory.
fn number(memory: &mut Memory, name: &str, number: &test::Number) -> Number {
    use test::Number as N;
    let (int, bound) = match number {
        N::Constant(value) => return known((*value).into()),
        N::Immediate(value, ..) => return known(*value),
        N::Deferred(_, int, bound) | N::Sequence(_, int, bound) => (*int, *bound),
    };
    let integers = integers(memory, name, int, &number.stored().1);
    let (lo, hi) = match bound {
        Bound::None => (0, int.max()),
        Bound::Static(bound) => (0, bound.hi()),
        Bound::Runtime(lo, hi) => (lo.into(), hi.into()),
    };
    let source = match number {
        N::Deferred(..) => NumberSource::Deferred(integers),
        _ => NumberSource::Sequence(integers),
    };
    Number { source, lo, hi }
}

const fn known(value: i128) -> Number {
    Number { source: NumberSource::Immediate(value), lo: 0, hi: i32::MAX as i128 }
}

fn integers(memory: &mut Memory, name: &str, int: Int, values: &[i128]) -> Integers {
    let scalar = match int {
        Int::I8 => ScalarType::I8,
        Int::I16 => ScalarType::I16,
        Int::I32 => ScalarType::I32,
        Int::I64 | Int::Isize => ScalarType::I64,
        Int::U8 => ScalarType::U8,
        Int::U16 => ScalarType::U16,
        Int::U32 => ScalarType::U32,
        Int::U64 | Int::Usize => ScalarType::U64,
    };
    let width = scalar.bytes() as usize;
    let bytes: Vec<u8> = values.iter().flat_map(|value| value.to_le_bytes()[..width].to_vec()).collect();
    let address = if bytes.is_empty() { 0 } else { add_at(memory, name, Use::Input, &bytes, 0) };
    Integers { region: Region { address, len: values.len() }, scalar }
}
