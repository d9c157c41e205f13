//! Checks the output slots that hold no item.

use super::fault::{At, Fault, Mismatch};
use crate::key::TestKey;
use crate::layout::{Layout, Output, canary, fill};
use crate::request::Request;
use crate::runner::Outputs;

/// What a slot holds after a call.
#[derive(Clone, Copy)]
enum Content {
    Canary,
    Fill,
    Item,
}

/// Checks all slots except the first `counts[segment]` of each segment's output row.
pub(super) fn check<K: TestKey>(
    request: &Request,
    layout: &Layout,
    out: &Outputs<K>,
    counts: &[usize],
) -> Result<(), Mismatch> {
    let fill = fill::<K>(request);
    for output in [Output::Keys, Output::Payload] {
        for (slot, content) in contents(request, layout, output, counts, out.len).into_iter().enumerate() {
            let (fault, (key, value, index)) = match content {
                Content::Canary => (Fault::Canary, canary::<K>(request.seed, slot)),
                Content::Fill => (Fault::Fill, fill),
                Content::Item => continue,
            };
            let wanted = out.as_written(key, value, index).only(output);
            let given = out.slot(slot).only(output);
            if wanted != given {
                let segment = layout.segment_near(output, slot);
                return At { request, segment, slot }.same(fault, wanted, given);
            }
        }
    }
    Ok(())
}

/// What each of the `len` slots of an output must hold.
fn contents(
    request: &Request,
    layout: &Layout,
    output: Output,
    counts: &[usize],
    len: usize,
) -> Vec<Content> {
    let mut contents = vec![Content::Canary; len];
    for (segment, &count) in counts.iter().enumerate() {
        let k = layout.segments[segment].k;
        let written = if request.options.fills_to_pitch {
            layout.pitch(output)
        } else if request.fill.fills() {
            k
        } else {
            k.min(count)
        };
        let slots = (0..written).map(|nth| layout.slot(output, segment, nth));
        for (nth, slot) in slots.take_while(|&slot| slot < len).enumerate() {
            contents[slot] = if nth < count { Content::Item } else { Content::Fill };
        }
    }
    contents
}
