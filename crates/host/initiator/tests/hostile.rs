//! The core against the target's real engine, with bytes changed on the way: the harness that is fuzzed,
//! run on random inputs. What it holds is told there.

use proptest::prelude::*;

#[expect(
    clippy::cast_possible_truncation,
    reason = "as the fuzzer runs it: with numbers that are small"
)]
#[path = "../../../../fuzz/src/host.rs"]
mod harness;

/// Steps that submit, with lies, closed connections and clocks between them.
fn steps() -> impl Strategy<Value = Vec<u8>> {
    let step = prop_oneof![
        4 => (0_u8..3, any::<u8>()).prop_map(|(what, with)| vec![what, with]),
        3 => (any::<u8>(), 0_u8..4, any::<u8>()).prop_map(|(at, far, kind)| vec![4, at, far, kind]),
        1 => (0_u8..2).prop_map(|path| vec![5 | path << 3]),
        1 => (1_u8..16).prop_map(|long| vec![2 | long << 4]),
        1 => prop::collection::vec(any::<u8>(), 0..60).prop_map(|bytes| {
            let mut step = vec![3, u8::try_from(bytes.len()).unwrap_or(0)];
            step.extend(bytes);
            step
        }),
    ];
    prop::collection::vec(step, 1..40).prop_map(|steps| steps.concat())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_damaged_target_breaks_nothing(choices in any::<u8>(), steps in steps()) {
        let mut input = vec![choices];
        input.extend(steps);
        let _ = harness::drive(&input);
    }

    /// Digests on, and nothing but changed bytes: whatever is read is right.
    #[test]
    fn digests_keep_data_right(
        lies in prop::collection::vec((any::<u8>(), 0_u8..4, any::<u8>(), any::<u8>()), 1..30),
        pieces in 0_u8..4,
    ) {
        let mut input = vec![0x10 | pieces];
        for (at, far, kind, block) in lies {
            input.extend([4, at, far, kind, 0, block, 0x50, block.wrapping_add(9)]);
        }
        let _ = harness::drive(&input);
    }
}

#[test]
fn an_honest_target_answers_everything() {
    let input: Vec<u8> = (0..40).flat_map(|n| [n % 2, n]).collect();
    let all = [&[0x14][..], &input].concat();
    assert_eq!(harness::drive(&all), 40);
}
