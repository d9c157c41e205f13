//! Keys that mislead a sample, beside normal ones.

use super::call::Call;
use super::counts::stream;
use cluster_topk_abi::plan::BlockSize::{T512, T1024};
use cluster_topk_abi::plan::{Family, ServingMode};

/// One row sets the time of a call, so a few rows stand for a batch, on as many multiprocessors as they would
/// have there.
pub(super) fn no_keys_are_slow() {
    let stream = &stream();
    let of_batch = |family, rows, multiprocessors| Call {
        forced: Some((family, multiprocessors)),
        ..Call::plain(rows, 131_072, 2048)
    };
    let general = |call| Call { mode: ServingMode::General, ..call };
    for (call, most, most_on_plateaus) in [
        // A ramp takes a second pass, and so do ties.
        (general(of_batch(Family::ServingCluster(T512), 1, 132)), 1.65, 2.0),
        (of_batch(Family::ServingCluster(T512), 1, 132), 1.6, 2.0),
        (of_batch(Family::ServingCluster(T512), 1, 2), 1.6, 1.7),
        // One block that streams. Some periods mislead its first sample, and it samples again to find a
        // bound among ties.
        (Call { pitch: 32_768, ..of_batch(Family::Serving(T1024), 1, 132) }, 2.0, 1.85),
        (of_batch(Family::Serving(T1024), 1, 1), 2.2, 1.6),
        // It takes a second attempt.
        (of_batch(Family::SampledCluster, 3, 7), 1.7, 1.7),
    ] {
        let (len, mut sum) = (call.pitch, 0.0);
        type Keys<'k> = &'k mut dyn FnMut(usize, f32) -> f32;
        let all: [(&str, Keys<'_>); 13] = [
            ("a running sum", &mut |_, z| {
                sum += z;
                sum
            }),
            ("a period of 64", &mut |i, z| if i % 64 == 37 { z + 10.0 } else { z }),
            ("a period of 520", &mut |i, z| if i % 520 < 8 { z + 10.0 } else { z }),
            ("a period of 1,024", &mut |i, z| if i % 1024 >= 1000 { z + 6.0 } else { z }),
            ("the front of 4,096", &mut |i, z| if i % 4096 < 32 { z + 6.0 } else { z }),
            ("the end of 4,096", &mut |i, z| if i % 4096 >= 4000 { z + 6.0 } else { z }),
            ("a period of 100", &mut |i, z| if i % 100 == 37 { z + 10.0 } else { z }),
            ("a ramp", &mut |i, z| z + 20.0 * i as f32 / len as f32),
            ("a window", &mut |i, z| if (40_000..43_000).contains(&i) { z + 8.0 } else { z }),
            ("one key", &mut |_, _| 1.0),
            ("zeros", &mut |_, z| if z > 3.0 { z - 3.0 } else { 0.0 }),
            ("−∞", &mut |i, z| if i < 1000 { z } else { f32::NEG_INFINITY }),
            ("coarse scores", &mut |_, z| half::bf16::from_f32(z + 40.0).to_f32()),
        ];
        let normal = call.of_normal_keys(stream);
        let on_general_path = normal.stages.contains("long").then(|| general(call).of_normal_keys(stream));
        for (nth, (name, key)) in all.into_iter().enumerate() {
            let (work, most) = (
                call.work(stream, key),
                match nth {
                    0..9 => most,
                    9..12 => most_on_plateaus,
                    _ => 2.0,
                },
            );
            // Keys that leave a long row to the general path are measured by that path.
            let has_left = work.stages.contains("general");
            let normal = on_general_path.as_ref().filter(|_| has_left).unwrap_or(&normal);
            assert!(work.busiest <= most * normal.busiest, "{name}: {work:?}, {normal:?}");
        }
    }
}
