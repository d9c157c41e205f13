//! Compares the arithmetic on logits with the standard library's `f64` functions.

use cluster_topk_abi::logits::{
    exp, from_descending_key, ln, logit_from_bits, sigmoid, softmax_term, sqrt_softplus, to_descending_key,
};

#[test]
fn exp_and_sigmoid_are_accurate() {
    let near = |found: f32, exact: f64, ulps: f64| {
        (f64::from(found) - exact).abs() <= ulps * f64::from(f32::EPSILON) * exact
    };
    for x in (0..87f32.to_bits()).step_by(4099).map(f32::from_bits) {
        assert!(near(exp(-x), f64::from(-x).exp(), 1.0), "{x}");
        for x in [x, -x] {
            assert!(near(sigmoid(x), 1.0 / (1.0 + f64::from(-x).exp()), 2.0), "{x}");
        }
    }
    assert_eq!([0.0, -0.0, -87.0, f32::NEG_INFINITY, f32::NAN].map(exp), [1.0, 1.0, 0.0, 0.0, 0.0]);
    assert_eq!([0.0, f32::INFINITY, f32::NEG_INFINITY, f32::NAN].map(sigmoid), [0.5, 1.0, 0.0, 0.0]);
}

#[test]
fn ln_and_the_root_of_softplus_are_accurate() {
    let near =
        |found: f32, exact: f64| (f64::from(found) - exact).abs() <= 3.0 * f64::from(f32::EPSILON) * exact;
    for x in (0..f32::MAX.to_bits()).step_by(16_411).map(f32::from_bits) {
        let (wide, tail) = (f64::from(x), f64::from(-x).exp().ln_1p());
        assert!(near(sqrt_softplus(x), (wide + tail).sqrt()), "{x}");
        assert!(x >= 174.0 || near(sqrt_softplus(-x), tail.sqrt()), "{x}");
        assert!(x < 1.0 || near(ln(x), wide.ln()), "{x}");
    }
    assert_eq!(
        [f32::INFINITY, -210.0, f32::NEG_INFINITY, f32::NAN].map(sqrt_softplus),
        [f32::INFINITY, 0.0, 0.0, 0.0]
    );
}

#[test]
fn scores_underflow_only_where_an_f32_does() {
    for x in (80f32.to_bits()..110f32.to_bits()).step_by(101).map(f32::from_bits) {
        let exact = f64::from(-x).exp();
        let slack = f64::from(f32::EPSILON) * exact + f64::from(f32::from_bits(1)) / 2.0;
        for found in [sigmoid(-x), softmax_term(-x, 0.0), sqrt_softplus(-2.0 * x)] {
            assert!((f64::from(found) - exact).abs() <= slack, "{found} for {x}");
        }
    }
}

#[test]
fn descending_orders_numbers() {
    let least = f32::from_bits(1);
    let numbers = [f32::INFINITY, f32::MAX, 1.0, least, 0.0, -least, -1.0, f32::MIN, f32::NEG_INFINITY];
    assert!(numbers.map(to_descending_key).is_sorted_by(|one, other| one < other));
    assert_eq!(numbers.map(to_descending_key).map(from_descending_key), numbers);
    assert_eq!(to_descending_key(-0.0), to_descending_key(0.0));
}

#[test]
fn every_f16_is_widened_exactly() {
    for bits in 0..1 << 16 {
        let (exponent, fraction) = (bits >> 10 & 31, f64::from(bits & 1023) / 1024.0);
        let magnitude = match exponent {
            0 => fraction / 16384.0,
            31 if fraction == 0.0 => f64::INFINITY,
            31 => f64::NAN,
            _ => (1.0 + fraction) * 2f64.powi(exponent - 15),
        };
        let (found, exact) = (
            f64::from(logit_from_bits(bits as u32, 2, false)),
            if bits >> 15 == 0 { magnitude } else { -magnitude },
        );
        assert!(found.to_bits() == exact.to_bits() || found.is_nan() && exact.is_nan(), "{bits:#x}");
    }
}
