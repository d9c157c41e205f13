//! Rows of up to 256 keys.

use super::call::Call;
use super::counts::stream;

/// No keys take the network more than two sorts.
pub(super) fn no_keys_are_a_cliff_for_the_network() {
    let stream = &stream();
    let hard_keys: [(&str, fn(usize, f32) -> f32); 6] = [
        ("whole numbers", |_, normal| (4.0 * normal).round()),
        ("small integers", |index, _| f32::from_bits((index * 7919 % 200) as u32)),
        ("near 1,000", |_, normal| 1000.0 + normal / 1000.0),
        ("plateau", |index, normal| if index % 16 == 0 { normal } else { f32::NEG_INFINITY }),
        ("ascending", |index, _| index as f32),
        ("descending", |index, _| -(index as f32)),
    ];
    for (len, k) in [(4, 2), (19, 16), (64, 32), (256, 128)] {
        let call = Call::plain(32_768 / len, len, k);
        // Keys that the first sort tells apart. The busiest block of normal keys often needs the second.
        let easy = call.work(stream, |index, _| (index * 7919 % 257) as f32);
        assert_eq!(easy.steps, ["network_32"], "{call:?}");
        for (name, key) in hard_keys {
            let ratio = call.work(stream, key).busiest / easy.busiest;
            assert!(ratio <= 2.0, "{call:?}, {name}: {ratio}");
        }
    }
}

pub(super) fn the_network_orders_by_magnitude_and_index_itself() {
    let stream = &stream();
    for options in [&["magnitude"][..], &["by index"], &["magnitude", "by index", "nans"]] {
        let work = Call { options, ..Call::plain(300, 4, 2) }.of_normal_keys(stream);
        assert_eq!((work.steps, work.workspace), (vec!["network_32".into()], 0), "{options:?}");
    }
}
