//! Tests the validation and the lowering of calls, with a focus on boundary cases.

use super::*;
use crate::error::{ArgumentName, BufferName, Error};
use crate::key::{Direction, KeyType};
use crate::requirement::OutputOrdering;
use cluster_topk_abi::key_order::KeyWidth;
use cluster_topk_abi::params::{
    self as abi, Flags, IndexMap, KernelParams, ScalarForm, ScalarSource, SegmentForm,
};
use cluster_topk_abi::plan::{CallFlags, Family, Planner, Problem, ProblemSize, ServingBlockSize};
use std::assert_matches;

/// Returns a region at the address `mib` MiB, so that regions with different values of `mib` never overlap.
const fn region(mib: u64, len: usize) -> Region {
    Region { address: mib << 20, len }
}

const fn immediate(value: i128) -> DeviceScalar {
    DeviceScalar { source: DeviceScalarSource::Immediate(value), lo: 0, hi: i32::MAX as i128 }
}

/// Returns a scalar with one `u16` per segment in device memory, and the upper bound `hi`.
const fn per_segment(mib: u64, len: usize, hi: i128) -> DeviceScalar {
    let integers = IntRegion { region: region(mib, len), element_type: ScalarType::U16 };
    DeviceScalar { source: DeviceScalarSource::Sequence(integers), lo: 0, hi }
}

/// Selects the two largest of five `f32` keys in each of three rows, with their indices.
const CALL: DeviceCall = DeviceCall {
    key_type: KeyType::F32,
    direction: Direction::Largest,
    contract: Contract::WEAKEST,
    keys: region(1, 15),
    element_stride: 1,
    segments: DeviceSegmentLayout::Rows { count: 3, size: immediate(5), pitch: None },
    k: immediate(2),
    keys_out: Some(region(2, 6)),
    payload: PayloadRegions::Index { kind: ValueKind::IndexU32, output: region(3, 6) },
    kth: KthRegions::NONE,
    eligible: EligibleKeys::ALL,
    index_offset: None,
    has_unsigned_indices: false,
    page_table: None,
    output_pitch: None,
    keys_pitch: None,
    fill: None,
    indexer: super::IndexerOptions::NONE,
    workspace: None,
};

fn lower_to_params(call: &DeviceCall) -> Result<KernelParams, Error> {
    lower(call, &DeviceShape::from_call(call)?, 0).map(|lowered| lowered.params)
}

#[track_caller]
fn assert_too_short(call: &DeviceCall, buffer: BufferName, required: u128) {
    match lower_to_params(call) {
        Err(Error::BufferTooShort { buffer: found_buffer, required: found_required, .. }) => {
            assert_eq!((found_buffer, found_required), (buffer, required));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn addresses_and_strides_reach_the_kernel() {
    let params = lower_to_params(&CALL).unwrap();
    assert_eq!((params.keys_in, params.keys_out, params.values_out), (1 << 20, 2 << 20, 3 << 20));
    assert_eq!((params.keys_len, params.segment_stride, params.output_pitch), (15, 5, 2));
    assert_eq!((params.num_segments, params.key_element_stride), (3, 1));
    assert_eq!((params.size, params.k), (ScalarSource::immediate(5), ScalarSource::immediate(2)));
    assert!(params.flags.contains(Flags::HOST_CHECKED | Flags::WRITE_KEYS));
    assert_eq!((params.value_kind, params.segment_form), (ValueKind::IndexU32, SegmentForm::Strided));
}

#[test]
fn key_buffer_must_reach_the_last_key_of_the_last_row() {
    for (stride, pitch, needed) in
        [(1, None, 15), (2, None, 2 * 5 + 4 * 2 + 1), (3, Some(40), 2 * 40 + 4 * 3 + 1)]
    {
        let segments = DeviceSegmentLayout::Rows { count: 3, size: immediate(5), pitch };
        let call_with_len =
            |len| DeviceCall { keys: region(1, len), element_stride: stride, segments, ..CALL };
        lower_to_params(&call_with_len(needed)).unwrap();
        assert_too_short(&call_with_len(needed - 1), BufferName::Keys, needed as u128);
    }
    // The key buffer may be empty if no key is read.
    for (count, size) in [(0, 5), (3, 0)] {
        let segments = DeviceSegmentLayout::Rows { count, size: immediate(size), pitch: None };
        DeviceShape::from_call(&DeviceCall { keys: region(1, 0), segments, ..CALL }).unwrap();
    }
}

#[test]
fn values_must_cover_the_segments() {
    let call = |input, output| {
        let payload = PayloadRegions::Values { width: 3, input: region(4, input), output: region(3, output) };
        DeviceCall { payload, ..CALL }
    };
    let params = lower_to_params(&call(45, 18)).unwrap();
    assert_eq!((params.values_in, params.values_out, params.payload_bytes), (4 << 20, 3 << 20, 3));
    assert_too_short(&call(44, 18), BufferName::Values, 15);
    assert_too_short(&call(45, 17), BufferName::ValuesOut, 6);
    // There may be fewer values than keys. A kernel then reads only the keys that have a value, even if the
    // sizes are in device memory.
    let longer = DeviceCall { keys: region(1, 20), ..call(45, 18) };
    assert_eq!(lower_to_params(&longer).unwrap().keys_len, 15);
    let segments = DeviceSegmentLayout::Rows { count: 3, size: per_segment(5, 3, 5), pitch: None };
    assert_eq!(lower_to_params(&DeviceCall { segments, ..call(30, 18) }).unwrap().keys_len, 10);
}

#[test]
fn outputs_must_hold_every_row() {
    assert_too_short(&DeviceCall { keys_out: Some(region(2, 5)), ..CALL }, BufferName::KeysOut, 6);
    let payload = PayloadRegions::Index { kind: ValueKind::IndexI64, output: region(3, 5) };
    assert_too_short(&DeviceCall { payload, ..CALL }, BufferName::IndicesOut, 6);
    // The last row needs space only for its two items, so three rows at a pitch of 4 need 10 elements.
    let wide = DeviceCall { output_pitch: Some(4), keys_out: Some(region(2, 10)), ..CALL };
    let payload = PayloadRegions::Index { kind: ValueKind::IndexU32, output: region(3, 10) };
    assert_eq!(lower_to_params(&DeviceCall { payload, ..wide }).unwrap().output_pitch, 4);
    let narrow = DeviceCall { output_pitch: Some(1), ..CALL };
    assert_eq!(
        lower_to_params(&narrow),
        Err(Error::PitchTooSmall { argument: ArgumentName::OutputPitch, required: 2, given: 1 })
    );
}

#[test]
fn scalars_in_device_memory_reach_the_kernel() {
    let segments = DeviceSegmentLayout::Rows { count: 3, size: per_segment(5, 3, 5), pitch: None };
    let call = DeviceCall { segments, k: per_segment(6, 3, 2), ..CALL };
    let params = lower_to_params(&call).unwrap();
    for (found, address, hi) in [(params.size, 5 << 20, 5), (params.k, 6 << 20, 2)] {
        assert_eq!((found.form, found.element_type), (ScalarForm::DeferredSequence, ScalarType::U16));
        assert_eq!((found.address, found.len, found.max), (address, 3, hi));
    }
    // The kernel has to clamp the sizes and `k` itself.
    assert!(!params.flags.contains(Flags::HOST_CHECKED));
    assert_too_short(&DeviceCall { k: per_segment(6, 2, 2), ..call }, BufferName::Ks, 3);
    let segments = DeviceSegmentLayout::Rows { count: 3, size: per_segment(5, 2, 5), pitch: None };
    assert_too_short(&DeviceCall { segments, ..call }, BufferName::Sizes, 3);
    let bad = Error::BadBounds { argument: ArgumentName::K, lo: 0, hi: 1 << 31 };
    assert_eq!(lower_to_params(&DeviceCall { k: per_segment(6, 3, 1 << 31), ..call }), Err(bad));
}

#[test]
fn ragged_segments_have_one_extra_offset() {
    let offsets = IntRegion { region: region(5, 4), element_type: ScalarType::I64 };
    let call =
        |max_length| DeviceCall { segments: DeviceSegmentLayout::Ragged { offsets, max_length }, ..CALL };
    let params = lower_to_params(&call(None)).unwrap();
    assert_eq!((params.num_segments, params.segment_form), (3, SegmentForm::Offsets));
    assert_eq!(
        (params.offsets.address, params.offsets.len, params.offsets.element_type),
        (5 << 20, 4, ScalarType::I64)
    );
    // Without a declared maximum length, the length of the key buffer is the bound.
    assert_eq!(params.size.max, 15);
    assert_eq!(lower_to_params(&call(Some(7))).unwrap().size.max, 7);
}

#[test]
fn begins_and_ends_are_one_per_segment() {
    let begins = IntRegion { region: region(5, 3), element_type: ScalarType::I64 };
    let call = |ends, max_length| {
        let ends = IntRegion { region: region(6, ends), element_type: ScalarType::U16 };
        DeviceCall { segments: DeviceSegmentLayout::Windows { begins, ends, max_length }, ..CALL }
    };
    let params = lower_to_params(&call(3, None)).unwrap();
    assert_eq!((params.num_segments, params.segment_form), (3, SegmentForm::Windows));
    for (found, address, scalar) in
        [(params.offsets, 5 << 20, ScalarType::I64), (params.size, 6 << 20, ScalarType::U16)]
    {
        assert_eq!((found.form, found.address), (ScalarForm::DeferredSequence, address));
        assert_eq!((found.len, found.element_type), (3, scalar));
    }
    assert!(!params.flags.contains(Flags::HOST_CHECKED));
    // The maximum in `params.size` applies to the lengths, and not to the ends themselves.
    assert_eq!(params.size.max, 15);
    assert_eq!(lower_to_params(&call(4, Some(7))).unwrap().size.max, 7);
    assert_too_short(&call(2, None), BufferName::Ends, 3);
    // This call has many inputs: keys, values, `k`, begins and ends.
    let payload = PayloadRegions::Values { width: 3, input: region(4, 45), output: region(3, 18) };
    lower_to_params(&DeviceCall { payload, k: per_segment(7, 3, 2), ..call(3, None) }).unwrap();
}

#[test]
fn index_offsets_and_page_tables_reach_the_kernel() {
    let index_map = |call: &DeviceCall| {
        lower(call, &DeviceShape::from_call(call)?, 0).map(|LoweredParams { params, .. }| {
            // An index offset in device memory does not affect the segments, so they still count as checked.
            assert!(params.flags.contains(Flags::HOST_CHECKED) && params.value_kind == ValueKind::IndexU32);
            Some(params.options.index_map).filter(|map| *map != IndexMap::NONE)
        })
    };
    assert_eq!(index_map(&CALL), Ok(None));
    let offset = |source| Some(DeviceScalar { source, lo: 0, hi: 0 });
    let with_immediate_offset = DeviceCall { index_offset: offset(DeviceScalarSource::Immediate(7)), ..CALL };
    let pages = abi::PageTable::NONE;
    assert_eq!(
        index_map(&with_immediate_offset),
        Ok(Some(IndexMap { offset: ScalarSource::immediate(7), pages }))
    );
    let u64_array = |len| IntRegion { region: region(6, len), element_type: ScalarType::U64 };
    let with_offsets =
        |len| DeviceCall { index_offset: offset(DeviceScalarSource::Sequence(u64_array(len))), ..CALL };
    let found = index_map(&with_offsets(3)).unwrap().unwrap().offset;
    assert_eq!((found.address, found.len, found.element_type), (6 << 20, 3, ScalarType::I64));
    assert_too_short(&with_offsets(2), BufferName::IndexOffsets, 3);

    let table = |len, page_size| {
        Some(PageTableRegion { entries: u64_array(len), rows: three_table_rows(len), page_size })
    };
    let paged = |len, page_size| DeviceCall { page_table: table(len, page_size), ..CALL };
    let rows = abi::TableRows { pitch: 4, count: 3, ..abi::TableRows::SHARED };
    let pages = abi::PageTable { address: 6 << 20, rows, page_size: 2, entry_type: ScalarType::I64, ..pages };
    assert_eq!(index_map(&paged(12, 2)), Ok(Some(IndexMap { offset: ScalarSource::immediate(0), pages })));
    // Five keys need three pages of two keys. The host cannot check that if the indices have an offset in
    // device memory.
    assert_matches!(index_map(&paged(6, 2)), Err(Error::PitchTooSmall { required: 3, given: 2, .. }));
    assert!(index_map(&DeviceCall { index_offset: with_offsets(3).index_offset, ..paged(6, 2) }).is_ok());
}

/// Returns the layout of a mask or a page table whose `elements` form three rows of equal length.
const fn three_table_rows(elements: usize) -> TableLayout {
    TableLayout::Pitched(crate::table::Spacing::dense(elements / 3))
}

#[test]
fn buffers_must_be_aligned_to_their_elements() {
    let misaligned =
        |mib: u64, extra_bytes: u64| Region { address: (mib << 20) + extra_bytes, ..region(mib, 15) };
    let unaligned = |buffer, address, required| Err(Error::Unaligned { buffer, address, required });
    let call = DeviceCall { keys: misaligned(1, 2), ..CALL };
    assert_eq!(lower_to_params(&call), unaligned(BufferName::Keys, (1 << 20) + 2, 4));
    let call = DeviceCall { keys_out: Some(misaligned(2, 1)), ..CALL };
    assert_eq!(lower_to_params(&call), unaligned(BufferName::KeysOut, (2 << 20) + 1, 4));
    let payload = PayloadRegions::Index { kind: ValueKind::IndexI64, output: misaligned(3, 4) };
    assert_eq!(
        lower_to_params(&DeviceCall { payload, ..CALL }),
        unaligned(BufferName::IndicesOut, (3 << 20) + 4, 8)
    );
    // Values need no alignment.
    let payload = PayloadRegions::Values {
        width: 4,
        input: Region { len: 60, ..misaligned(4, 1) },
        output: Region { len: 24, ..misaligned(3, 3) },
    };
    lower_to_params(&DeviceCall { payload, ..CALL }).unwrap();
}

/// Places the index output so that it overlaps the last element of another buffer, and then directly after
/// it.
#[test]
fn outputs_must_not_overlap_other_buffers() {
    let overlapping_end = |mib: u64, bytes: u64| Region { address: (mib << 20) + bytes - 4, len: 6 };
    let directly_after = |mib: u64, bytes: u64| Region { address: (mib << 20) + bytes, len: 6 };
    let indices =
        |output| DeviceCall { payload: PayloadRegions::Index { kind: ValueKind::IndexU32, output }, ..CALL };
    let overlap_error = |first, second| Err(Error::Overlap { first, second });
    assert_eq!(
        lower_to_params(&indices(overlapping_end(1, 60))),
        overlap_error(BufferName::IndicesOut, BufferName::Keys)
    );
    assert_eq!(
        lower_to_params(&indices(overlapping_end(2, 24))),
        overlap_error(BufferName::KeysOut, BufferName::IndicesOut)
    );
    lower_to_params(&indices(directly_after(1, 60))).unwrap();
    lower_to_params(&indices(directly_after(2, 24))).unwrap();
}

#[test]
fn workspace_is_checked_only_if_needed() {
    let shape = DeviceShape::from_call(&CALL).unwrap();
    let workspace_address = |workspace| {
        lower(&DeviceCall { workspace, ..CALL }, &shape, 100).map(|lowered| lowered.workspace_address)
    };
    assert_eq!(workspace_address(Some(region(7, 100))), Ok(7 << 20));
    assert_eq!(workspace_address(None), Err(Error::WorkspaceMissing { required: 100 }));
    let buffer = BufferName::Workspace;
    assert_eq!(
        workspace_address(Some(region(7, 99))),
        Err(Error::BufferTooShort { buffer, required: 100, given: 99 })
    );
    let misaligned = Region { address: (7 << 20) + 8, len: 100 };
    assert_eq!(
        workspace_address(Some(misaligned)),
        Err(Error::Unaligned { buffer, address: (7 << 20) + 8, required: 16 })
    );
    assert_eq!(
        workspace_address(Some(region(2, 100))),
        Err(Error::Overlap { first: BufferName::KeysOut, second: buffer })
    );
    // A workspace that is not needed is ignored, even if it overlaps an output.
    let call = DeviceCall { workspace: Some(region(2, 1)), ..CALL };
    assert_eq!(lower(&call, &shape, 0).map(|lowered| lowered.workspace_address), Ok(0));
}

#[test]
fn padding_reaches_the_kernel() {
    let value = core::array::from_fn(|i| i as u8 + 1);
    let fill = Some(DeviceFill { value, index: -3, ..DeviceFill::from_key(0xABCD) });
    let params = lower_to_params(&DeviceCall { fill, ..CALL }).unwrap();
    assert!(params.flags.contains(Flags::FILL));
    assert_eq!((params.fill_key, params.fill_index), (0xABCD, -3));
    assert_eq!(params.fill_value_lo.to_le_bytes(), value[..8]);
    assert_eq!(params.fill_value_hi.to_le_bytes(), value[8..]);
}

/// Without `HOST_CHECKED`, a kernel sanitises the sizes and `k` itself.
#[test]
fn host_checked_flag_needs_immediate_sizes_and_k() {
    let sizes = DeviceSegmentLayout::Rows { count: 3, size: per_segment(5, 3, 5), pitch: None };
    for (call, checked) in [
        (CALL, true),
        (DeviceCall { k: per_segment(6, 3, 2), ..CALL }, false),
        (DeviceCall { segments: sizes, ..CALL }, false),
    ] {
        assert_eq!(lower_to_params(&call).unwrap().flags.contains(Flags::HOST_CHECKED), checked);
    }
}

#[test]
fn deferred_scalar_needs_an_element_unless_there_are_no_segments() {
    let deferred = |len| {
        let integers = IntRegion { region: region(6, len), element_type: ScalarType::U32 };
        DeviceScalar { source: DeviceScalarSource::Deferred(integers), lo: 0, hi: 2 }
    };
    let call = |count, len| {
        let segments = DeviceSegmentLayout::Rows { count, size: immediate(5), pitch: None };
        DeviceCall { segments, k: deferred(len), ..CALL }
    };
    lower_to_params(&call(3, 1)).unwrap();
    lower_to_params(&call(0, 0)).unwrap();
    assert_too_short(&call(1, 0), BufferName::Ks, 1);
}

#[test]
fn kth_outputs_and_key_filters_are_recognized() {
    let output = Some(region(4, 3));
    assert!(!KthRegions { keys: output, ..KthRegions::NONE }.has_counts());
    assert!(KthRegions { better_counts: output, ..KthRegions::NONE }.has_counts());
    assert!(KthRegions { tie_counts: output, ..KthRegions::NONE }.has_counts());
    let kth = KthRegions { keys: output, better_counts: None, tie_counts: Some(region(5, 3)) };
    let call = DeviceCall { kth, ..CALL };
    let lowered = lower(&call, &DeviceShape::from_call(&call).unwrap(), 0).unwrap();
    let options = lowered.params.options;
    assert_eq!([options.kth_keys, options.better_counts, options.tie_counts], [4 << 20, 0, 5 << 20]);

    let mask = Some((IntRegion { region: region(4, 3), element_type: ScalarType::U32 }, TableLayout::Shared));
    assert!(EligibleKeys { nan_order: NanOrder::Last, ..EligibleKeys::ALL }.is_unfiltered());
    assert!(!EligibleKeys { mask, ..EligibleKeys::ALL }.is_unfiltered());
    assert!(!EligibleKeys { always_first: 1, ..EligibleKeys::ALL }.is_unfiltered());
    assert!(!EligibleKeys { always_last: 1, ..EligibleKeys::ALL }.is_unfiltered());
}

#[test]
fn masks_and_forced_keys_reach_the_kernel() {
    let words = |len| IntRegion { region: region(4, len), element_type: ScalarType::U32 };
    let size = immediate(70);
    let call = DeviceCall {
        keys: region(1, 210),
        segments: DeviceSegmentLayout::Rows { count: 3, size, pitch: None },
        ..CALL
    };
    for (mask, address, words_per_row, pitch) in [
        (None, 0, 0, 0),
        (Some((words(3), TableLayout::Shared)), 4 << 20, 3, 0),
        (Some((words(9), three_table_rows(9))), 4 << 20, 3, 3),
    ] {
        let eligible = EligibleKeys { mask, always_first: 1, always_last: 2, ..EligibleKeys::ALL };
        let call = DeviceCall { eligible, ..call };
        let lowered = lower(&call, &DeviceShape::from_call(&call).unwrap(), 0).unwrap();
        // The pitched mask has both a pitch and a row count of 3. The other cases have a pitch of 0 and one
        // row.
        let rows = abi::TableRows { pitch, count: pitch.max(1), ..abi::TableRows::SHARED };
        let expected = abi::Eligibility {
            mask: address,
            words_per_row,
            rows,
            forced_first: 1,
            forced_last: 2,
            ..abi::Eligibility::ALL
        };
        assert_eq!(lowered.params.options.eligibility, expected);
    }
}

/// If the lengths are in device memory, the mask may be shorter than the maximum segment length.
#[test]
fn mask_length_is_checked_only_if_the_host_knows_the_lengths() {
    let mask = Some((IntRegion { region: region(4, 1), element_type: ScalarType::U32 }, TableLayout::Shared));
    let eligible = EligibleKeys { mask, ..EligibleKeys::ALL };
    let offsets = IntRegion { region: region(5, 4), element_type: ScalarType::U32 };
    let ragged = DeviceSegmentLayout::Ragged { offsets, max_length: None };
    let rows = DeviceSegmentLayout::Rows { count: 3, size: immediate(70), pitch: None };
    let shape =
        |segments| DeviceShape::from_call(&DeviceCall { keys: region(1, 210), segments, eligible, ..CALL });
    assert_eq!(shape(ragged).unwrap().mask_words, 1);
    assert!(shape(rows).is_err());
}

/// A padded output row has `k` slots, even if its segment is much shorter.
#[test]
fn output_len_includes_padding() {
    let written = |fill| {
        let contract = Contract { ordering: OutputOrdering::SortedByIndex, ..Contract::WEAKEST };
        let keys_out = Some(region(2, 3000));
        let payload = PayloadRegions::None;
        let call = DeviceCall { k: immediate(1000), contract, keys_out, payload, fill, ..CALL };
        DeviceShape::from_call(&call).unwrap().output_len
    };
    assert_eq!([None, Some(DeviceFill { index: -1, ..DeviceFill::from_key(0) })].map(written), [5, 1000]);
}

/// The [changes](call_changes) that rule out both the fast path and the prefill kernel. Each entry has the
/// name of the change, and the argument that its obstacle must name.
const COMMON_OBSTACLES: &[(&str, &str)] = &[
    ("integer keys", "the type of the keys"),
    ("k-th keys", "the k-th keys or their counts"),
    ("better counts", "the k-th keys or their counts"),
    ("mask", "`mask`"),
    ("first keys", "`always_first`"),
    ("magnitudes", "`by_magnitude`"),
    ("a k for each row", "`ks`"),
    ("stride", "the stride of the keys"),
    ("narrow lengths", "`lengths` or `ends`"),
    ("ragged", "the offsets of the rows"),
    ("narrow starts", "`starts`"),
    ("axis", "the axis"),
    ("keys with a pitch of their own", "the pitch of the keys' output"),
];
/// The changes that have an obstacle which is specific to the fast path.
const FAST_PATH_OBSTACLES: &[(&str, &str)] = &[
    ("lengths beyond the buffer", "the buffer of the keys"),
    ("narrow offsets", "`index_offsets`"),
    ("narrow row map", "the row map of the page table"),
    ("narrow entries", "the page table"),
    ("pages of 24", "the page size"),
    ("too few pages", "the page table"),
    ("skipped keys of the smallest", "`skip_negative_infinity`"),
    ("offset and pages", "`index_offsets`"),
];
/// The changes that have an obstacle which is specific to the prefill kernel.
const PREFILL_OBSTACLES: &[(&str, &str)] = &[
    ("sorted", "the order"),
    ("skipped keys", "`skip_negative_infinity`"),
    ("skipped keys of the smallest", "`skip_negative_infinity`"),
];

#[test]
fn each_change_has_its_expected_obstacle() {
    for (name, call) in changed_calls() {
        let shape = DeviceShape::from_call(&call).unwrap();
        let expected = |specific_obstacles: &[(&str, &'static str)]| {
            COMMON_OBSTACLES
                .iter()
                .chain(specific_obstacles)
                .find(|(change, _)| *change == name)
                .map(|&(_, argument)| argument)
        };
        let found = [call.obstacle_to_fast_path(&shape), call.obstacle_to_prefill(&shape)];
        let found = found.map(|obstacle| obstacle.map(|obstacle| obstacle.argument));
        assert_eq!(found, [expected(FAST_PATH_OBSTACLES), expected(PREFILL_OBSTACLES)], "{name}");
    }
}

/// The fast path would read an unsupported call's rows out of bounds. Only the absence of
/// `SUPPORTS_FAST_PATH` prevents that.
#[test]
fn fast_path_is_enabled_only_without_an_obstacle() {
    for (name, call) in changed_calls() {
        let supports_fast_path =
            call.obstacle_to_fast_path(&DeviceShape::from_call(&call).unwrap()).is_none();
        let flags = if supports_fast_path { CallFlags::SUPPORTS_FAST_PATH } else { CallFlags::empty() };
        let problem = Problem::new(
            KeyWidth::W32,
            ProblemSize { num_segments: 3, max_segment_size: 64, max_k: 2 },
            flags,
        );
        let plan = Family::Serving(ServingBlockSize::T256)
            .launch_if_forced(&Planner::H200, &problem)
            .unwrap()
            .serving_plan
            .unwrap();
        // A `k` of 0 in these parameters disables the fast path.
        assert_eq!(
            abi::FastPathParams::new(&lower_to_params(&call).unwrap(), &plan).k > 0,
            supports_fast_path,
            "{name}"
        );
    }
}

/// Applies each of the [`call_changes`] to a call on three rows of 64 floats. Yields its name and the result.
fn changed_calls() -> impl Iterator<Item = (&'static str, DeviceCall)> {
    call_changes().into_iter().map(|(name, change)| {
        let segments = DeviceSegmentLayout::Rows { count: 3, size: immediate(64), pitch: None };
        let mut call = DeviceCall { keys: region(1, 3 * 64), segments, ..CALL };
        change(&mut call);
        (name, call)
    })
}

type CallChange = (&'static str, fn(&mut DeviceCall));

/// Returns named changes to a call. They cover both outcomes of most rules of the fast path and the prefill
/// kernel. In the names, *narrow* integers have 16 bits, and *wide* ones have 64.
fn call_changes() -> Vec<CallChange> {
    const fn integers(mib: u64, len: usize, element_type: ScalarType) -> IntRegion {
        IntRegion { region: region(mib, len), element_type }
    }
    const fn rows(count: i128, size: DeviceScalar, pitch: usize) -> DeviceSegmentLayout {
        DeviceSegmentLayout::Rows { count, size, pitch: Some(pitch) }
    }
    const fn lengths(element_type: ScalarType) -> DeviceScalar {
        DeviceScalar { source: DeviceScalarSource::Sequence(integers(4, 3, element_type)), lo: 0, hi: 64 }
    }
    const fn indices(kind: ValueKind) -> PayloadRegions {
        PayloadRegions::Index { kind, output: region(3, 6) }
    }
    const fn pages(entries: usize, page_size: usize, element_type: ScalarType) -> PageTableRegion {
        PageTableRegion {
            entries: integers(5, entries, element_type),
            rows: three_table_rows(entries),
            page_size,
        }
    }
    vec![
        ("nothing", |_| {}),
        ("f16", |call| call.key_type = KeyType::F16),
        ("bf16", |call| call.key_type = KeyType::BF16),
        ("integer keys", |call| call.key_type = KeyType::U32),
        ("smallest", |call| call.direction = Direction::Smallest),
        ("sorted", |call| call.contract.ordering = OutputOrdering::Sorted),
        ("by index", |call| call.contract.ordering = OutputOrdering::SortedByIndex),
        ("no keys written", |call| call.keys_out = None),
        ("no indices", |call| call.payload = PayloadRegions::None),
        ("i32 indices", |call| call.payload = indices(ValueKind::IndexI32)),
        ("i64 indices", |call| call.payload = indices(ValueKind::IndexI64)),
        ("k-th keys", |call| call.kth.keys = Some(region(6, 3))),
        ("better counts", |call| call.kth.better_counts = Some(region(7, 3))),
        ("item counts", |call| call.indexer.item_counts = Some(region(8, 3))),
        ("mask", |call| call.eligible.mask = Some((integers(9, 2, ScalarType::U32), TableLayout::Shared))),
        ("first keys", |call| call.eligible.always_first = 1),
        ("skipped keys", |call| call.eligible.skipped_key = f32::NEG_INFINITY.to_bits().into()),
        ("magnitudes", |call| call.eligible.by_magnitude = true),
        ("a k for each row", |call| call.k = per_segment(10, 3, 2)),
        ("starts", |call| call.indexer.starts = Some(integers(11, 3, ScalarType::U32))),
        ("short rows", |call| call.segments = rows(3, immediate(61), 64)),
        ("pitch of 60", |call| call.segments = rows(3, immediate(60), 60)),
        ("odd pitch", |call| call.segments = rows(3, immediate(61), 61)),
        ("one odd row", |call| call.segments = rows(1, immediate(61), 61)),
        ("last vector cut", |call| {
            call.segments = rows(3, immediate(61), 64);
            call.keys.len = 2 * 64 + 61;
        }),
        ("stride", |call| {
            call.segments = rows(3, immediate(32), 64);
            call.element_stride = 2;
        }),
        ("lengths", |call| call.segments = rows(3, lengths(ScalarType::I32), 64)),
        ("wide lengths", |call| call.segments = rows(3, lengths(ScalarType::I64), 64)),
        ("lengths beyond the buffer", |call| call.segments = rows(3, lengths(ScalarType::I64), 65)),
        ("narrow lengths", |call| call.segments = rows(3, lengths(ScalarType::U16), 64)),
        ("ragged", |call| {
            let offsets = integers(4, 4, ScalarType::U32);
            call.segments = DeviceSegmentLayout::Ragged { offsets, max_length: None };
        }),
        ("offset", |call| call.index_offset = Some(immediate(16))),
        ("narrow offsets", |call| call.index_offset = Some(lengths(ScalarType::U16))),
        ("wide offsets", |call| call.index_offset = Some(lengths(ScalarType::I64))),
        ("wide starts", |call| call.indexer.starts = Some(integers(11, 3, ScalarType::I64))),
        ("narrow starts", |call| call.indexer.starts = Some(integers(11, 3, ScalarType::I16))),
        ("starts and lengths at an odd pitch", |call| {
            call.segments = rows(3, lengths(ScalarType::I32), 61);
            call.indexer.starts = Some(integers(11, 3, ScalarType::I32));
        }),
        ("narrow row map", |call| {
            call.page_table = Some(PageTableRegion {
                rows: TableLayout::Mapped(crate::table::Spacing::dense(5)),
                ..pages(15, 16, ScalarType::I32)
            });
            call.indexer.page_row_map = Some(integers(12, 3, ScalarType::I16));
        }),
        ("offset of 0", |call| call.index_offset = Some(immediate(0))),
        ("pages", |call| call.page_table = Some(pages(15, 16, ScalarType::I32))),
        ("wide entries", |call| call.page_table = Some(pages(15, 16, ScalarType::I64))),
        ("narrow entries", |call| call.page_table = Some(pages(15, 16, ScalarType::I16))),
        ("pages of 24", |call| call.page_table = Some(pages(15, 24, ScalarType::I32))),
        ("too few pages", |call| {
            call.segments = rows(3, lengths(ScalarType::I32), 64);
            call.page_table = Some(pages(9, 16, ScalarType::I32));
        }),
        ("row map of pages", |call| {
            call.page_table = Some(PageTableRegion {
                rows: TableLayout::Mapped(crate::table::Spacing::dense(5)),
                ..pages(15, 16, ScalarType::I32)
            });
            call.indexer.page_row_map = Some(integers(12, 3, ScalarType::U32));
        }),
        ("axis", |call| {
            call.segments =
                DeviceSegmentLayout::Axis { shape: [1, 64, 3], element_stride: 1, max_length: 64 };
            call.element_stride = 3;
        }),
        ("keys with a pitch of their own", |call| {
            (call.keys_out, call.keys_pitch) = (Some(region(2, 9)), Some(3))
        }),
        ("skipped keys of the smallest", |call| {
            call.eligible.skipped_key = f32::NEG_INFINITY.to_bits().into();
            call.direction = Direction::Smallest;
        }),
        ("offset and pages", |call| {
            call.index_offset = Some(immediate(16));
            call.page_table = Some(pages(15, 16, ScalarType::I32));
        }),
        ("starts and lengths beyond the buffer", |call| {
            call.segments = rows(3, lengths(ScalarType::I64), 65);
            call.indexer.starts = Some(integers(11, 3, ScalarType::I32));
        }),
    ]
}
