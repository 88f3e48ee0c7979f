//! What people are told on the page: tours whose moments come, challenges that can be met, and settings with readable names.

use quorate_lab::tours::{self, CHALLENGES, Tour};
use quorate_lab::{TO_THE_END, catalogue, settings};
use quorate_trace::Teller;

/// The sentences of a tour's run.
fn sentences(tour: &Tour) -> Vec<String> {
    let row = catalogue::row(tour.row).expect("a tour names a row");
    let scenario = row.scenario(tour.scenario).expect("a tour names a scenario");
    let setup = row.calm_setup_with(scenario.setup).expect("the setup of a scenario is sound");
    let log = row.run(&setup, true, TO_THE_END).expect("it can be run").log.expect("it was traced");
    let mut teller = Teller::default();
    log.steps().map(|step| teller.tell(&log, step).sentence).collect()
}

#[test]
fn every_moment_of_a_tour_comes_in_its_order() {
    for tour in tours::all() {
        let sentences = sentences(tour);
        let mut rest = sentences.iter();
        for caption in tour.captions {
            let comes = rest.any(|sentence| sentence.contains(caption.when));
            let (row, scenario, when) = (tour.row, tour.scenario, caption.when);
            assert!(comes, "{row}, {scenario}: nothing says {when:?}:\n{}", sentences.join("\n"));
        }
    }
}

#[test]
fn every_row_has_a_tour() {
    for row in catalogue::rows() {
        let name = row.about().name;
        assert!(tours::all().any(|tour| tour.row == name), "{name} has no tour");
    }
}

#[test]
fn the_tours_to_start_with_have_places_from_one_on() {
    let mut places: Vec<u8> =
        tours::all().map(|tour| tour.place).filter(|place| *place > 0).collect();
    places.sort_unstable();
    assert_eq!(places, (1..=places.len() as u8).collect::<Vec<_>>());
}

#[test]
fn every_challenge_can_be_met_by_a_deliberate_bug() {
    for challenge in CHALLENGES {
        let row = catalogue::row(challenge.row).expect("a challenge names a row");
        let mut mutants = row.about().mutants.iter();
        assert!(mutants.any(|mutant| mutant.breaks == challenge.breaks), "{}", challenge.task);
    }
}

#[test]
fn every_setting_of_a_row_has_a_readable_name() {
    for row in catalogue::rows() {
        for parameter in row.about().parameters {
            let shown = settings::shown(row.about(), parameter);
            let shown = shown.unwrap_or_else(|| panic!("{}: {}", row.about().name, parameter.name));
            let is_choice = |value: i64| shown.choices.iter().any(|(known, _)| *known == value);
            if !shown.choices.is_empty() {
                let all = (parameter.min..=parameter.max).all(is_choice);
                assert!(all, "{}: {} has a value without a name", row.about().name, parameter.name);
            }
        }
    }
}
