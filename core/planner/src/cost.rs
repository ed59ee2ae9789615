//! Measures how even an assignment is.
//!
//! Not here: the number of moves. `planner.rs` counts them, because it knows both assignments.

use crate::state::{NONE, Slot, State};
use crate::{Cost, Standing, Strategy};

/// Measures the owners of all places. Replicas of resources that are balanced by weight count with
/// their weights, others count as one. The result is the less even of the two sums.
pub(crate) fn measure(state: &State, owners: &[u16]) -> Cost {
    let members = state.members.len();
    let mut counts = vec![0_u64; members];
    let mut weights = vec![0_u64; members];
    let mut leaders = vec![0_u64; members];
    let mut cost = Cost::default();

    for (resource, part) in state.parts.iter().enumerate() {
        let weighted = state.given(resource).strategy == Strategy::Weighted;
        let places = &owners[part.first_place..part.first_place + part.partitions * part.replicas];
        for (place, owner) in places.iter().enumerate() {
            let at = usize::from(*owner);
            if *owner == NONE {
                cost.unassigned += 1;
            } else if weighted {
                let slot = Slot {
                    resource,
                    partition: place / part.replicas,
                    place: part.first_place + place,
                };
                weights[at] += state.weight(slot);
            } else {
                counts[at] += 1;
            }
        }

        for leader in places.iter().step_by(part.replicas.max(1)).filter(|leader| **leader != NONE)
        {
            leaders[usize::from(*leader)] += 1;
        }
    }

    cost.imbalance = imbalance(state, &counts).max(imbalance(state, &weights));
    cost.leader_imbalance = imbalance(state, &leaders);
    cost
}

/// Returns the load of the most loaded member, in hundredths of its fair share.
fn imbalance(state: &State, loads: &[u64]) -> u32 {
    let takes_part = |member: &usize| {
        state.members[*member].standing != Standing::Drained && state.shares[*member] > 0
    };
    let members = || (0..loads.len()).filter(takes_part);
    let shares: u64 = members().map(|member| state.shares[member]).sum();
    let sum: u64 = members().map(|member| loads[member]).sum();
    // Loads are below 2^44 and shares below 2^16 each, but not their sums with the factor of 100.
    let ratio = |member: usize| {
        let fair = u128::from(sum) * u128::from(state.shares[member]);
        (u128::from(loads[member]) * u128::from(shares) * 100).checked_div(fair).unwrap_or(100)
    };
    members().map(ratio).max().map_or(100, |most| u32::try_from(most).unwrap_or(u32::MAX))
}
