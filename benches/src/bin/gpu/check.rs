//! Whether a result is right.

use super::Setting;
use super::input::Input;
use cluster_topk::cudarc::driver::DeviceRepr;
use cluster_topk::prelude::*;
use cluster_topk::{Gpu, Key};
use cluster_topk_benches::contract::{Order, Outputs};
use cluster_topk_benches::shape::Shape;
use rayon::prelude::*;
use std::error::Error;

/// Compares the outputs with the CPU engine's: the keys as a multiset, or in their order where the output is sorted; the indices
/// by the keys they name, and as a set where the contract pins it; and equal keys by their indices where it is stable.
pub(crate) fn check<K: Key + DeviceRepr>(
    gpu: &Gpu,
    input: &Input<K>,
    lengths: &[u32],
    setting: Setting,
) -> Result<(), Box<dyn Error>> {
    let (shape, host) = (input.shape, &input.host[..]);
    let Shape { segments, length, k, .. } = shape;
    let (stream, outputs) = (gpu.stream(), setting.outputs);
    let sizes = DeferredSequence::new(lengths).bounds(0..=length);
    let rows = Segments::rows(host, segments, sizes);
    let mut wanted = vec![K::zeroed(); segments * k];
    max_keys(rows, k, &mut wanted).run(&Env::cpu())?;
    let mut wanted_places = Vec::new();
    if setting.contract.pins_the_set() && outputs != Outputs::Keys {
        let env = Env::cpu().require_contract(setting.contract.requirement())?;
        wanted_places.resize(segments * k, 0u32);
        max_indices(rows, k, &mut wanted_places).run(&env)?;
    }
    let keys = stream.clone_dtoh(&input.keys)?;
    let indices = stream.clone_dtoh(&input.indices)?;
    let wrong = (0..segments).into_par_iter().find_first(|&segment| {
        let length = lengths[segment] as usize;
        let taken = k.min(length);
        let row = segment * k..segment * k + taken;
        let of_segment = &host[segment * shape.length..][..length];
        let mut found: Vec<K> = match outputs {
            Outputs::Keys => keys[row.clone()].to_vec(),
            _ => {
                let mut places: Vec<u32> = indices[row.clone()].to_vec();
                places.sort_unstable();
                if places.windows(2).any(|pair| pair[0] == pair[1])
                    || places.last().is_some_and(|&i| i as usize >= length)
                {
                    return true;
                }
                if let Some(wanted) = wanted_places.get(row.clone()) {
                    let mut wanted = wanted.to_vec();
                    wanted.sort_unstable();
                    if wanted != places {
                        return true;
                    }
                }
                if setting.contract.order == Order::Stable {
                    let unstable = |pair: &[u32]| {
                        let [left, right] = [pair[0], pair[1]].map(|i| of_segment[i as usize]);
                        left.key_cmp(right).is_eq() && pair[0] > pair[1]
                    };
                    if indices[row.clone()].windows(2).any(unstable) {
                        return true;
                    }
                }
                let named = indices[row.clone()].iter().map(|&i| of_segment[i as usize]);
                let same = |(key, out): (K, &K)| bytemuck_eq(&key, out);
                if outputs == Outputs::Pairs && !named.clone().zip(&keys[row.clone()]).all(same) {
                    return true;
                }
                named.collect()
            }
        };
        if setting.contract.order == Order::Unsorted {
            found.sort_by(|a, b| b.key_cmp(*a));
        }
        !found.iter().zip(&wanted[row]).all(|(a, b)| a.key_cmp(*b).is_eq())
    });
    match wrong {
        None => Ok(()),
        Some(segment) => Err(format!("{shape}: segment {segment} is wrong").into()),
    }
}

fn bytemuck_eq<K: Key>(a: &K, b: &K) -> bool {
    bytemuck::bytes_of(a) == bytemuck::bytes_of(b)
}
