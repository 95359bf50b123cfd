use super::*;

fn drain(forwards: &mut Forwards<char>, now: Duration) -> String {
    std::iter::from_fn(|| forwards.pop(now, |request| *request != '-')).collect()
}

#[test]
fn a_small_request_overtakes_the_results_of_any_tenant() {
    let mut forwards = Forwards::default();
    let mut push = |request, command| forwards.push(request, None, &[command], ms(3000), ms(0));
    (1..=3).for_each(|token| push('A', complete("a", token, 100_000)));
    push('B', complete("b", 1, 100_000));
    push('a', extend("a"));
    push('b', acquire("b"));
    assert_eq!(drain(&mut forwards, ms(0)), "abABAA");
}

#[test]
fn a_request_that_has_used_a_third_of_its_time_yields_and_one_without_a_caller_is_dropped() {
    for (now, expected) in [(999, "123"), (1000, "321")] {
        let mut forwards = Forwards::default();
        for (request, at) in [('1', 0), ('-', 100), ('2', 500), ('3', 900)] {
            forwards.push(request, None, &[extend("a")], ms(3000), ms(at));
        }
        assert_eq!(drain(&mut forwards, ms(now)), expected);
    }
}

#[test]
fn a_tenant_pays_for_its_newest_requests_while_its_oldest_is_late() {
    let mut forwards = Forwards::default();
    forwards.push('a', None, &[complete("a", 1, 10)], ms(3000), ms(0));
    for token in 2..=4 {
        forwards.push('A', None, &[complete("a", token, 100_000)], ms(3000), ms(1000));
        forwards.push('B', None, &[complete("b", token, 90_000)], ms(3000), ms(1000));
    }
    assert_eq!(drain(&mut forwards, ms(1000)), "ABABABa");
}
