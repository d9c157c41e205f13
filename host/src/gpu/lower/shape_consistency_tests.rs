//! Tests that the two engines validate calls consistently. If [`HostShape`] accepts a call for the CPU
//! engine, [`DeviceShape`] must accept it with matching bounds.

use super::{DeviceCall, DeviceSegmentLayout, DeviceShape};
use crate::args::{Argument, Deferred, DeferredSequence, Immediate, constant};
use crate::call::Call;
use crate::error::{ArgumentName, Error};
use crate::key::Key;
use crate::memory::HostMemory;
use crate::request::Request;
use crate::requirement::Contract;
use crate::segments::IntoSegments;
use crate::validate::HostShape;
use crate::{Segments, max_keys, max_pairs};

const KEYS: [i32; 12] = [3, 1, 4, 1, 5, 9, 2, 6, 5, 3, 5, 8];

fn device_shape<K: Key>(call: &Call<'_, '_, K, HostMemory>) -> Result<DeviceShape, Error> {
    DeviceShape::from_call(&DeviceCall::from_call(call, Contract::WEAKEST))
}

/// Returns the shape with which the call runs if its host buffers are copied to the GPU. The host can read
/// the lengths of such a call, so it tightens their bounds first.
fn staged_shape<K: Key>(
    call: &Call<'_, '_, K, HostMemory>,
    host: &HostShape<'_>,
) -> Result<DeviceShape, Error> {
    let layout = host.tighten_bounds(call.layout);
    let call = DeviceCall::from_call(call, Contract::WEAKEST);
    DeviceShape::from_call(&DeviceCall { segments: DeviceSegmentLayout::from_layout(&layout), ..call })
}

/// Counts the checked calls, so that the test can assert that it covers each outcome.
#[derive(Default)]
struct Tally {
    accepted: usize,
    rejected: usize,
    /// The number of accepted calls that have fewer values than keys.
    with_short_values: usize,
}

impl Tally {
    /// If [`HostShape`] accepts `call`, asserts that [`DeviceShape`] agrees with it.
    #[track_caller]
    fn check<K: Key>(&mut self, call: &Call<'_, '_, K, HostMemory>, value_count: usize, context: &str) {
        let Ok(host) = HostShape::resolve(call) else {
            self.rejected += 1;
            return;
        };
        let device = device_shape(call).unwrap_or_else(|error| panic!("{context}: {error}"));
        assert_eq!(
            device.output_elements,
            host.output_rows.required_elements.max(host.key_output_rows.required_elements),
            "{context}"
        );
        assert!(device.max_segment_size >= host.max_segment_size, "{context}");
        let staged = staged_shape(call, &host).unwrap_or_else(|error| panic!("{context}: {error}"));
        assert_eq!(
            [staged.num_segments, staged.max_segment_size, staged.max_k, staged.output_pitch],
            [host.num_segments as u64, host.max_segment_size, host.max_k, host.output_rows.pitch],
            "{context}"
        );
        assert_eq!(staged.row_pitch, device.row_pitch, "{context}");
        // A kernel must be allowed to read every key of every segment.
        for segment in (0..host.num_segments).map(|i| host.segment(i)).filter(|segment| segment.len > 0) {
            let last = segment.start + (segment.len - 1) * call.element_stride;
            assert!((last as u64) < staged.readable_elements, "{context}: {segment:?}");
            assert!(segment.len as u64 <= host.max_segment_size, "{context}: {segment:?}");
        }
        assert!(staged.readable_elements <= value_count.min(call.keys.len()) as u64, "{context}");
        self.accepted += 1;
        self.with_short_values += usize::from(value_count < call.keys.len());
    }
}

/// Tries many layouts of 12 keys, each with 0 to 14 values.
#[test]
fn the_gpu_path_accepts_what_the_cpu_engine_accepts() {
    let mut tally = Tally::default();
    let mut keys_out = [0; 64];
    let mut values_out = [0u8; 64];
    let all_values = [7u8; 14];
    macro_rules! check {
        ($segments:expr, $k:expr, $($context:tt)*) => {
            for value_count in 0..=all_values.len() {
                let context = format!("{value_count} values, {}", format_args!($($context)*));
                let values_in = &all_values[..value_count];
                let Request { call, .. } = max_pairs($segments, values_in, $k, &mut keys_out, &mut values_out);
                tally.check(&call, value_count, &context);
            }
        };
    }
    // These arrays may be longer than the number of segments. The last `k` is out of bounds, but lies just
    // after the slice that the calls get.
    let ks = [2u8, 0, 1, 3, 99];
    let sizes = [3i8, 0, -5, 4, 1];
    let deferred_sizes = [0u8, 1, 2, 3, 4];
    for stride in 1..=4 {
        check!(Segments::single(&KEYS).element_stride(stride), 2, "single, stride {stride}");
        for count in 0..=4 {
            let k = DeferredSequence::new(&ks[..4]).bounds(0..=3);
            for pitch in [0, 1, 3, 5, usize::MAX] {
                let padded = Segments::rows(&KEYS, count, DeferredSequence::new(&sizes).bounds(0..=4));
                let padded = padded.pitch(pitch).element_stride(stride);
                check!(padded, k.clone(), "{count} padded rows, pitch {pitch}, stride {stride}");
                for size in 0..=4 {
                    let rows = Segments::rows(&KEYS, count, size).pitch(pitch).element_stride(stride);
                    check!(rows, 2, "{count} rows of {size}, pitch {pitch}, stride {stride}");
                    let deferred = Segments::rows(&KEYS, count, Deferred::new(&deferred_sizes[size..]));
                    let deferred = deferred.pitch(pitch).element_stride(stride);
                    check!(deferred, k.clone(), "{count} rows of {size}, pitch {pitch}, stride {stride}");
                }
            }
        }
        for offsets in [&[][..], &[5], &[0, 11], &[0, 12], &[0, 0, 3, 3], &[4, 4], &[2, 3, 6], &[0, 13]] {
            let ragged = Segments::ragged(&KEYS, offsets).element_stride(stride);
            check!(ragged, 2, "offsets {offsets:?}, stride {stride}");
            check!(ragged.max_length(3), 1, "offsets {offsets:?}, stride {stride}, bounded");
        }
        for (begins, ends) in [
            (&[][..], &[][..]),
            (&[5], &[5]),
            (&[11, 0], &[12, 12]),
            (&[4, 0, 2], &[6, 3, 3]),
            (&[3, 2, -4], &[2, 5, -1]),
            (&[0], &[13]),
        ] {
            let windows = Segments::windows(&KEYS, begins, ends).element_stride(stride);
            check!(windows, 2, "begins {begins:?}, ends {ends:?}, stride {stride}");
            check!(windows.max_length(3), 1, "begins {begins:?}, ends {ends:?}, stride {stride}, bounded");
        }
    }
    let Tally { accepted, rejected, with_short_values } = tally;
    assert!(
        accepted > 5000 && rejected > 5000 && with_short_values > 2000,
        "{accepted} {rejected} {with_short_values}"
    );
}

/// No segment may be longer than the static bound in its type. A strict environment relies on this bound to
/// check at compile time that a call runs on all of its target GPUs.
#[test]
fn segments_longer_than_their_static_bound_are_rejected() {
    const fn static_max<'a, G: IntoSegments<'a, Memory = HostMemory>>(_: &G) -> i64 {
        G::Bound::STATIC_MAX
    }
    macro_rules! check {
        ($($segments:expr, $max:literal;)*) => {$({
            let segments = $segments;
            let mut out = [0; 8];
            assert_eq!(static_max(&segments), $max);
            let Request { call, .. } = max_keys(segments, 1, &mut out);
            let host = HostShape::resolve(&call).expect("the call is valid");
            let device = device_shape(&call).expect("the call is valid");
            assert!(device.max_segment_size <= $max, "{} keys in {}", device.max_segment_size, stringify!($segments));
            assert!(host.max_segment_size <= device.max_segment_size, "{}", stringify!($segments));
        })*};
    }
    // Each line has the segments, and the static bound of their type.
    check! {
        &KEYS, 2147483647;
        Segments::single(&KEYS).static_max_length::<12>(), 12;
        Segments::single(&KEYS).static_max_length::<6>().element_stride(2), 6;
        Segments::single(&KEYS).element_stride(2).static_max_length::<6>(), 6;
        Segments::ragged(&KEYS, &[0u8, 5]), 2147483647;
        Segments::ragged(&KEYS, &[0, 5]).static_max_length::<5>(), 5;
        Segments::ragged(&KEYS, &[0, 5]).max_length(100).static_max_length::<5>(), 5;
        Segments::windows(&KEYS, &[5, 0], &[9, 5]).static_max_length::<5>(), 5;
        Segments::rows(&KEYS, 2, constant::<6>()), 6;
        Segments::rows(&KEYS, 2, 6u8), 255;
        Segments::rows(&KEYS, 2, Immediate::new(6).static_bounds::<0, 6>()), 6;
        Segments::rows(&KEYS, 2, Deferred::new(&[6i8])).pitch(6), 127;
        Segments::rows(&KEYS, 2, Deferred::new(&[6u32]).static_bounds::<0, 6>()), 6;
        Segments::rows(&KEYS, 2, DeferredSequence::new(&[6u8, 4]).static_bounds::<0, 1000>()).pitch(6), 255;
        Segments::rows(&KEYS, 2, DeferredSequence::new(&[6u8, 4]).bounds(0..=100_000)).pitch(6), 255;
    }
    macro_rules! assert_rejected {
        ($($segments:expr, $segment:expr, $max:literal, $length:literal;)*) => {$({
            let mut out = [0; 8];
            let Request { call, .. } = max_keys($segments, 1, &mut out);
            let argument = ArgumentName::SegmentSize;
            let error = Error::OutOfBounds { argument, segment: $segment, lo: 0, hi: $max, value: $length };
            assert_eq!(HostShape::resolve(&call).err(), Some(error.clone()), stringify!($segments));
            if $segment.is_none() {
                // The length is an immediate, so the GPU engine can check it too.
                assert_eq!(device_shape(&call).err(), Some(error), stringify!($segments));
            }
        })*};
    }
    // Each line has the segments, and then the error's segment index, bound and length.
    assert_rejected! {
        Segments::single(&KEYS).max_length(11), None::<usize>, 11, 12;
        Segments::single(&KEYS).static_max_length::<10>(), None::<usize>, 10, 12;
        Segments::single(&KEYS).static_max_length::<5>().element_stride(2), None::<usize>, 5, 6;
        Segments::rows(&KEYS, 2, Immediate::new(6).static_bounds::<0, 5>()), None::<usize>, 5, 6;
        Segments::rows(&KEYS, 2, DeferredSequence::new(&[4, 6]).static_bounds::<0, 5>()), Some(1), 5, 6;
        Segments::ragged(&KEYS, &[0, 2, 8]).static_max_length::<5>(), Some(1), 5, 6;
        Segments::windows(&KEYS, &[6, 2], &[8, 8]).static_max_length::<5>(), Some(1), 5, 6;
    }
}
