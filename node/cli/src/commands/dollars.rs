//! Amounts as people read and type them. The API has whole micro-dollars, and nothing is rounded on either way.

/// An amount with two to six decimals, as in `$5.60` and `-$0.008`.
pub(super) fn text(micro_dollars: i64) -> String {
    let sign = if micro_dollars < 0 { "-" } else { "" };
    let amount = micro_dollars.unsigned_abs();
    let fraction = format!("{:06}", amount % 1_000_000);
    format!(
        "{sign}${}.{:0<2}",
        amount / 1_000_000,
        fraction.trim_end_matches('0')
    )
}

/// The micro-dollars of an amount. A comma is refused, because `1,000` has two meanings, and `$`, because
/// a shell turns `$12.50` into `2.50`.
pub(super) fn parse(text: &str) -> Result<i64, &'static str> {
    let (sign, amount) = text
        .strip_prefix('-')
        .map_or(("", text), |rest| ("-", rest));
    let (whole, fraction) = amount.split_once('.').unwrap_or((amount, ""));
    let is_valid = whole.starts_with(|c: char| c.is_ascii_digit()) && fraction.len() <= 6;
    let parsed = format!("{sign}{whole}{fraction:0<6}").parse().ok();
    parsed
        .filter(|_| is_valid)
        .ok_or("use digits with up to six decimals after a point, as in 12.50 or -0.25")
}

#[test]
fn amounts_are_exact_in_both_directions() {
    for (amount, shown) in [
        (0, "$0.00"),
        (5_612_903, "$5.612903"),
        (-8_000, "-$0.008"),
        (29_500_000, "$29.50"),
    ] {
        assert_eq!(
            (text(amount).as_str(), parse(&shown.replace('$', ""))),
            (shown, Ok(amount))
        );
    }
    assert_eq!(parse("-3"), Ok(-3_000_000));
    for wrong in [
        "",
        ".50",
        "$1",
        "1,000",
        "0.0000001",
        "1e3",
        "--1",
        "1.-2",
        "99999999999999",
    ] {
        assert!(parse(wrong).is_err(), "{wrong}");
    }
}
