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
