//! Checks the result of a GPU selection against the CPU engine.

use super::Setting;
use super::extras::{self, NO_INDEX};
use cluster_topk::Key;
use cluster_topk::prelude::*;
use cluster_topk_abi::key_order::KeyKind;
use cluster_topk_benches::contract::{Contract, Order, Outputs, Pair};
use cluster_topk_benches::options::{Extra, Options};
use cluster_topk_benches::shape::Shape;
use rayon::prelude::*;
use std::cmp::Ordering;
use std::error::Error;
use std::fmt;

/// A result that differs from the CPU engine's.
#[derive(Debug)]
pub(crate) struct Wrong(pub(crate) String);

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "wrong: {}", self.0)
    }
}

impl Error for Wrong {}

/// The outputs of a call. The buffers were zeroed before the call.
#[derive(Clone)]
pub(crate) struct Written<K> {
    pub(crate) keys: Vec<K>,
    pub(crate) indices: Vec<i64>,
    pub(crate) kth: Vec<K>,
    pub(crate) better: Vec<u32>,
}

/// Returns the padding key for `fill_with`. It is not zero, so it can be told from an unwritten slot.
pub(crate) fn no_key<K: Key>() -> K {
    bytemuck::pod_read_unaligned(&[0xFF; 8][..size_of::<K>()])
}

/// The CPU engine's result for a call: stable-sorted and padded, with unmapped indices.
pub(crate) struct Reference<K> {
    shape: Shape,
    /// The parts of the setting that the result depends on.
    asked: (Pair, Options),
    lengths: Vec<u32>,
    mask: Vec<u32>,
    wanted: Written<K>,
}

fn asked(Setting { contract, options, .. }: Setting) -> (Pair, Options) {
    (if contract.pins_the_set() { contract.pair } else { Pair::Smaller }, options)
}

impl<K: Key> Reference<K> {
    pub(crate) fn new(
        host: &[K],
        shape: Shape,
        lengths: Vec<u32>,
        setting: Setting,
    ) -> Result<Self, cluster_topk::Error> {
        let (Shape { segments, length, k, .. }, (pair, options)) = (shape, asked(setting));
        let mask = if options.has(Extra::Mask) { extras::mask(shape) } else { Vec::new() };
        let (mut keys, mut indices) = (vec![K::zeroed(); segments * k], vec![0; segments * k]);
        let (mut kth, mut better) = (vec![K::zeroed(); segments], vec![0; segments]);
        let rows =
            Segments::rows(host, segments, DeferredSequence::new(&lengths).bounds(0..=length)).pitch(length);
        let starts = extras::starts(shape, setting.lengths);
        let rows = if options.has(Extra::Starts) { rows.starts(&starts).ends(&lengths) } else { rows };
        let request = max_keys_and_indices(rows, k, &mut keys, &mut indices);
        let env = Env::cpu().require_contract(Contract { pair, order: Order::Stable }.requirement())?;
        // Its fill shows where the items end.
        let filled = options.without(Options::NONE.with(Extra::NoFill));
        let request = extras::with_options(request, (filled, shape), &mask, &mut kth, &mut better);
        if options.has(Extra::Fill) { request.fill_with(no_key(), NO_INDEX.into()) } else { request }
            .run(&env)?;
        Ok(Self {
            shape,
            asked: (pair, options),
            lengths,
            mask,
            wanted: Written { keys, indices, kth, better },
        })
    }

    /// Returns whether this result is also the reference for calls with `setting`.
    pub(crate) fn applies_to(&self, setting: Setting) -> bool {
        self.asked == asked(setting)
    }

    /// Compares `found` with this reference, and reports the first wrong segment. `host` holds the input
    /// keys.
    pub(crate) fn check(&self, host: &[K], setting: Setting, found: &Written<K>) -> Result<(), Wrong> {
        let fault = (0..self.shape.segments).into_par_iter().find_map_first(|segment| {
            let fault = self.segment(host, setting, found, segment).err()?;
            Some(Wrong(format!("segment {segment} has {fault}")))
        });
        fault.map_or(Ok(()), Err)
    }

    /// Compares the keys as a multiset, or in their order where the output is sorted; the indices by the keys
    /// they name, and as a set where the contract pins it; and equal keys by their indices where it is
    /// stable.
    fn segment(
        &self,
        host: &[K],
        setting: Setting,
        found: &Written<K>,
        segment: usize,
    ) -> Result<(), &'static str> {
        let (Setting { contract, outputs, options, .. }, Self { shape, wanted, .. }) = (setting, self);
        let require = |holds: bool, fault| holds.ok_or(fault);
        let compare = |a: K, b: K| compared(options, a, b);
        let own = &host[segment * shape.length..][..self.lengths[segment] as usize];
        let start = if options.has(Extra::Starts) { setting.lengths.start(*shape, segment) } else { 0 };
        let own = &own[start.min(own.len())..];
        let row = segment * shape.k..(segment + 1) * shape.k;
        let count = wanted.indices[row.clone()].iter().take_while(|&&i| i != NO_INDEX.into()).count();
        let (items, rest) = (row.start..row.start + count, row.start + count..row.end);
        let order = if options.has(Extra::ByIndex) { Order::Unsorted } else { contract.order };
        let [first, last] = extras::always(options, shape.k);
        let is_forced = |i: usize| i < first || i + last >= own.len();
        let wanted_places = || wanted.indices[items.clone()].iter().map(|&i| i as usize);
        let forced = wanted_places().take_while(|&i| is_forced(i)).count();

        require(compare(found.kth[segment], wanted.kth[segment]).is_eq(), "another k-th key")?;
        require(found.better[segment] == wanted.better[segment], "another count of better keys")?;
        let is_filled = options.has(Extra::Fill) || !options.has(Extra::NoFill);
        let (key, index) =
            if is_filled { (wanted.keys[row.end - 1], NO_INDEX.into()) } else { (K::zeroed(), 0) };
        require(
            outputs == Outputs::Index || found.keys[rest.clone()].iter().all(|out| same_bits(out, &key)),
            "other keys behind its items",
        )?;
        require(
            outputs == Outputs::Keys || found.indices[rest].iter().all(|&out| out == index),
            "other indices behind its items",
        )?;

        let mut keys = found.keys[items.clone()].to_vec();
        if outputs != Outputs::Keys {
            let place = |&index| {
                usize::try_from(extras::position(options, *shape, segment, index))
                    .ok()
                    .filter(|&i| i < own.len())
            };
            let places: Option<Vec<usize>> = found.indices[items.clone()].iter().map(place).collect();
            let places = places.ok_or("an index out of range")?;
            let set = sorted(places.iter().copied());
            require(set.is_sorted_by(|a, b| a < b), "an index twice")?;
            require(!contract.pins_the_set() || set == sorted(wanted_places()), "other ties")?;
            let words =
                self.mask.get(segment * extras::mask_pitch(*shape)..).filter(|_| options.has(Extra::Mask));
            let is_allowed =
                |i: usize| is_forced(i) || words.is_none_or(|words| words[i / 32] >> (i % 32) & 1 == 1);
            require(places.iter().all(|&i| is_allowed(i)), "a masked key")?;
            if options.has(Extra::ByIndex) {
                require(places == set, "indices out of order")?;
                require(
                    wanted_places().take(forced).all(|i| set.binary_search(&i).is_ok()),
                    "not all keys that are always selected",
                )?;
            } else {
                require(
                    wanted_places().zip(&places).take(forced).all(|(a, &b)| a == b),
                    "other keys in front than those that are always selected",
                )?;
            }
            let is_stable = |&a: &usize, &b: &usize| a < b || compare(own[a], own[b]).is_ne();
            require(order != Order::Stable || places[forced..].is_sorted_by(is_stable), "ties out of order")?;
            let named: Vec<K> = places.iter().map(|&i| own[i]).collect();
            require(
                outputs == Outputs::Index || named.iter().zip(&keys).all(|(a, b)| same_bits(a, b)),
                "a key that is not that of its index",
            )?;
            keys = named;
        }
        let mut wanted = wanted.keys[items].to_vec();
        if order == Order::Unsorted {
            [&mut keys, &mut wanted]
                .into_iter()
                .for_each(|keys| keys.par_sort_unstable_by(|&a, &b| compare(b, a)));
        }
        require(
            keys.iter().zip(&wanted).all(|(&a, &b)| compare(a, b).is_eq()),
            "other keys, or another order",
        )
    }
}

/// The order of two keys in a call with these options.
fn compared<K: Key>(options: Options, a: K, b: K) -> Ordering {
    if options.has(Extra::Magnitude) {
        magnitude(a).cmp(&magnitude(b))
    } else if options.has(Extra::BySign) {
        a.to_ordered_bits().cmp(&b.to_ordered_bits())
    } else {
        a.key_cmp(b)
    }
}

/// Bits that compare as the absolute value of a key does.
fn magnitude<K: Key>(key: K) -> u64 {
    let mut bytes = [0; 8];
    bytes[..size_of::<K>()].copy_from_slice(bytemuck::bytes_of(&key));
    let (bits, sign) = (u64::from_le_bytes(bytes), K::TYPE.width().sign_bit());
    match K::TYPE.kind() {
        KeyKind::Float => bits & !sign,
        KeyKind::Signed if bits >= sign => sign - (bits - sign),
        KeyKind::Signed | KeyKind::Unsigned => bits,
    }
}

fn sorted(places: impl Iterator<Item = usize>) -> Vec<usize> {
    let mut places: Vec<usize> = places.collect();
    places.par_sort_unstable();
    places
}

fn same_bits<K: Key>(a: &K, b: &K) -> bool {
    bytemuck::bytes_of(a) == bytemuck::bytes_of(b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Arguments;
    use clap::Parser;

    /// What is said of the right result for equal keys after `change`.
    fn verdict(arguments: &str, change: impl FnOnce(&mut Written<f32>, &[u32])) -> String {
        let arguments = Arguments::parse_from(format!("gpu f32,1,64,8 {arguments}").split_whitespace());
        let (shape, setting) = (arguments.shapes()[0], arguments.settings(arguments.lengths[0])[0]);
        let mut host = [1.0f32; 64];
        host[63] = 0.0;
        let reference = Reference::new(&host, shape, vec![64], setting).unwrap();
        let mut found = reference.wanted.clone();
        change(&mut found, &reference.mask);
        reference.check(&host, setting, &found).map_or_else(|wrong| wrong.0, |()| "right".into())
    }

    #[test]
    fn each_fault_is_found() {
        type Change = fn(&mut Written<f32>, &[u32]);
        let cases: [(&str, Change, &str); 15] = [
            ("", |found, _| found.indices[0] = 40, "right"),
            ("--contract smaller", |found, _| found.indices[0] = 40, "other ties"),
            ("", |found, _| found.indices[0] = 1, "an index twice"),
            ("", |found, _| found.keys[0] = 2.0, "not that of its index"),
            ("--outputs index", |found, _| found.indices[0] = 63, "other keys, or"),
            ("--contract smaller-stable", |found, _| found.indices.swap(0, 1), "ties out of order"),
            (
                "--options mask",
                |found, mask| found.indices[0] = mask[0].trailing_ones().into(),
                "a masked key",
            ),
            ("--options first", |found, _| found.indices[0] = 40, "always selected"),
            (
                "--options first+by-index",
                |found, _| found.indices.iter_mut().for_each(|i| *i += 1),
                "always selected",
            ),
            ("--options by-index", |found, _| found.indices.swap(0, 1), "indices out of order"),
            ("--options kth", |found, _| found.kth[0] = 0.0, "k-th key"),
            ("--options kth+magnitude", |found, _| found.kth[0] = -1.0, "right"),
            ("--options better", |found, _| found.better[0] = 1, "better keys"),
            ("--options offsets", |_, _| {}, "out of range"),
            ("--options pages", |_, _| {}, "out of range"),
        ];
        for (arguments, change, wanted) in cases {
            let verdict = verdict(arguments, change);
            assert!(verdict.contains(wanted), "{arguments}: {verdict}");
        }
    }
}
