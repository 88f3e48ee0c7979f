//! Headers and names of rows, and input from users: setups, faults and misspelt names.

use quorate_core::SortedSet;
use quorate_lab::about::PARTS;
use quorate_lab::catalogue::{self, FAMILIES, row};
use quorate_lab::setup::NUMBERS;
use quorate_lab::{Header, Setup};

#[test]
fn names_are_given_once_and_every_header_is_complete() {
    let mut names = SortedSet::new();
    for (family, rows) in FAMILIES {
        for row in *rows {
            let about = row.about();
            assert_eq!(about.family, *family, "{}", about.name);
            assert!(names.insert(about.name), "{} is there twice", about.name);
            let header = about.header();
            assert!(!header.title.is_empty() && !header.what.is_empty(), "{}", about.name);
            let order: Vec<&str> = header.parts.iter().map(|(part, _)| *part).collect();
            let needed = ["Source", "Model", "Safety", "Cost", "Read next"];
            for part in needed {
                assert!(order.contains(&part), "the header of {} has no {part}", about.name);
            }
            let in_order: Vec<&str> =
                PARTS.into_iter().filter(|part| order.contains(part)).collect();
            assert_eq!(order, in_order, "the parts of {} are in another order", about.name);
        }
    }
}

#[test]
fn no_protocol_has_a_number_of_its_own_under_the_name_of_one_that_all_have() {
    for row in catalogue::rows() {
        for parameter in row.about().parameters {
            let is_taken = NUMBERS.iter().any(|(name, _)| *name == parameter.name);
            assert!(!is_taken, "{} of {} would never be read", parameter.name, row.about().name);
        }
    }
}

#[test]
fn a_name_that_is_misspelt_suggests_the_nearest() {
    let refused = row("paxso").err().expect("there is no such row");
    assert_eq!(
        refused.to_string(),
        "there is no protocol paxso; `quorate lab list` shows all; did you mean paxos?"
    );
}

#[test]
fn a_hint_is_the_nearest_name_or_all_of_them() {
    let paxos = row("paxos").expect("it is in the catalogue");
    let refused = |words| paxos.setup_with(words).expect_err(words).to_string();
    assert!(refused("los=1").ends_with("; did you mean loss?"));
    assert!(refused("mutant=zzzzzzzz").contains("; there are "));
    assert!(!row("zzzzzzzz").err().expect("there is no such row").to_string().contains("; there"));
}

#[test]
fn a_header_is_read_part_by_part() {
    let source = "//! Paxos: agreement on\n//! one value.\n//!\n//! Source: a paper,\n//! of 2001.\n//! Cost: 4 delays.\n\nuse x;\n//! no";
    let header = Header::read(source);
    assert_eq!((&*header.title, &*header.what), ("Paxos", "agreement on one value."));
    assert_eq!(header.part("Source"), Some("a paper, of 2001."));
    assert_eq!(header.part("Cost"), Some("4 delays."));
    assert_eq!(header.part("Liveness"), None);
}

#[test]
fn a_fault_or_a_request_that_names_a_node_beyond_the_last_is_refused() {
    let row = catalogue::row("paxos").expect("it is in the catalogue");
    for words in [
        "faults=crash:n4@0+5",
        "faults=pause:n4@0+5",
        "faults=cut:n1.n4@0+5",
        "faults=unheard:n4@0+5",
        "faults=link:n4.n1@0+5",
        "faults=link:n1.n4@0+5",
        "faults=slow:n1.n4-9@0+5",
        "faults=ahead:n4@0+5",
        "faults=behind:n4@0+5",
        "asks=n4@0",
        "also=n4@0",
    ] {
        let setup = row.setup_with(words).expect("it can be read");
        let refused = row.check(&setup).expect_err("there are three nodes").to_string();
        assert_eq!(refused, "n4 is named, but there are only 3 nodes", "{words}");
        let setup = row.setup_with(&words.replace("n4", "n3")).expect("it can be read");
        assert_eq!(row.check(&setup), Ok(()), "{words}");
    }
}

#[test]
fn a_setup_is_read_back_from_what_it_prints() {
    let row = catalogue::row("paxos").expect("it is in the catalogue");
    let faults = [
        "crash:n1@10+20",
        "midwrite:n2@10+20",
        "pause:n2@11+21",
        "cut:n1.n3@12+22",
        "unheard:n2.n3@13+23",
        "link:n3.n1@14+24",
        "ahead:n1@15+25",
        "behind:n2@16+26",
        "loss:30@17+27",
        "clog:40@18+28",
        "slow:n1.n3-50@19+29",
    ];
    let faults = format!("faults={}", faults.join(","));
    for words in [
        "",
        "seed=18446744073709551615&nodes=10000&requests=4&lasts=0&patience=3600000",
        "loss=100&duplicates=1&delay=7-9&crashes=2&partitions=3&pauses=4",
        "delay=5",
        "late=7&sync=8&clocks=9",
        "asks=n1@0,n3.2@50",
        "also=n2@60&until=7000",
        "backoff=0&mutant=ignores_what_was_accepted",
        &faults,
    ] {
        let setup = row.setup_with(words).expect("it can be read");
        let printed = setup.to_string();
        let again = Setup::default().read(&printed, row.about()).expect("it can be read back");
        assert_eq!(again, setup, "{printed}");
        assert!(words.is_empty() || setup != row.setup(), "{words} changes nothing");
    }
    let printed = row.setup_with(&faults).expect("it can be read").to_string();
    assert!(printed.contains(&faults), "{printed}");
}

#[test]
fn what_is_no_fault_is_refused() {
    let row = catalogue::row("paxos").expect("it is in the catalogue");
    for word in [
        "crash:n0@0+5",
        "crash:1@0+5",
        "crash:n1@0",
        "crash:n1.n2@0+5",
        "link:n1@0+5",
        "link:n1.n1@0+5",
        "link:n1.n2.n3@0+5",
        "slow:n1.n2@0+5",
        "slow:n1.n1-20@0+5",
        "loss:101@0+5",
        "clog:-1@0+5",
        "cut:n1@0+3600001",
    ] {
        let refused = row.setup_with(&format!("faults={word}")).expect_err(word);
        assert!(refused.to_string().starts_with("cannot read the fault"), "{refused}");
    }
}
