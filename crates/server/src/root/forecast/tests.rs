//! Forecasts for issuers that expire sooner and later.

use certus_ca::{PublicUrls, Settings};
use certus_pki::{Epoch, Lifetime};

use super::*;

const NOW: UnixTime = UnixTime::from_secs(1_795_305_600);

fn forecast(days_left: i64, offline: bool) -> Forecast {
    let settings =
        Settings { leaf_lifetime: Lifetime::from_days(90), issuer_lifetime: Lifetime::from_days(360) };
    let cluster = ClusterState {
        life_cycle: None,
        name: "prod".parse().unwrap(),
        settings,
        urls: PublicUrls::default(),
        founded_at: NOW,
        epoch: Epoch::default(),
        last_at: NOW,
    };
    let root = RootRecord {
        key_hash: Sha256::of(b"root"),
        der: Vec::new(),
        not_after: NOW.plus(Lifetime::from_days(3650)),
        active: true,
        key_sealed: if offline { Vec::new() } else { vec![1] },
    };
    let last = UnixTime::from_secs(NOW.secs() + (days_left + 90) * 86_400);
    Forecast::of(&cluster, &root, last, NOW)
}

#[test]
fn the_alert_comes_while_there_is_still_time() {
    let alert = |days| forecast(days, true).alert;
    assert_eq!(alert(180), None);
    assert_eq!(alert(179), Some(Alert::Soon));
    assert_eq!(alert(61), Some(Alert::Soon));
    assert_eq!(alert(60), Some(Alert::Urgent));
    assert_eq!(alert(1), Some(Alert::Urgent));
    assert_eq!([alert(0), alert(-1)], [Some(Alert::Expired); 2]);
    let why = forecast(10, true).explain_alert(NOW).unwrap();
    assert_eq!(why.code, error_code::ROOT_NEEDED);
    assert!(why.hint.unwrap().contains("bring-online"));
}

#[test]
fn an_online_root_raises_no_alert() {
    assert_eq!(forecast(1, false).alert, None);
    assert_eq!(forecast(1, false).explain_alert(NOW), None);
}

#[test]
fn an_alert_is_logged_once_a_day_and_at_once_when_it_gets_worse() {
    let (soon, urgent) = (forecast(100, true), forecast(10, true));
    let first = log_alert(&soon, None, NOW);
    assert_eq!(first, Some((Alert::Soon, NOW)));
    let later = NOW.plus(Lifetime::from_hours(1));
    assert_eq!(log_alert(&soon, first, later), first);
    let tomorrow = NOW.plus(Lifetime::from_hours(24));
    assert_eq!(log_alert(&soon, first, tomorrow), Some((Alert::Soon, tomorrow)));
    assert_eq!(log_alert(&urgent, first, later), Some((Alert::Urgent, later)));
    assert_eq!(log_alert(&forecast(200, true), first, later), None);
}

#[test]
fn a_root_that_expires_soon_is_logged_at_the_start_and_once_a_day() {
    let forecast = forecast(300, false);
    // It lives 3650 days.
    let after = |days| NOW.plus(Lifetime::from_days(days));
    assert_eq!(forecast.root_warning(None, after(3650 - 731)), None);
    let first = after(3650 - 729);
    let why = forecast.root_warning(None, first).unwrap();
    assert_eq!((why.code, why.hint.as_deref()), (error_code::ROOT_ENDS, Some("certus cluster root rotate")));
    assert_eq!(forecast.root_warning(Some(first), first.plus(Lifetime::from_hours(23))), None);
    assert!(forecast.root_warning(Some(first), first.plus(Lifetime::from_hours(24))).is_some());
}
