//! Reading and writing of names.

use super::*;

#[test]
fn directory_names_keep_all_parts_in_order() {
    let text = "CN=AD Root,OU=b,OU=a,DC=example,DC=com";
    let name: Subject = text.parse().unwrap();
    assert_eq!(name.to_string(), text);
    assert_eq!(Subject::from_der(name.der()).unwrap(), name);
    assert_eq!(name.first_common_name().as_deref(), Some("AD Root"));
}

#[test]
fn special_characters_are_escaped() {
    for text in ["CN=a\\,b\\+c\\=d", "CN=\\#x\\ ", "CN=Zoë \\\\ 株式会社", "CN=a+OU=b,O=c", "1.2.3.4=#0c0161"]
    {
        let name: Subject = text.parse().unwrap();
        assert_eq!(name.to_string().parse::<Subject>().unwrap(), name, "{text}");
    }
    assert_eq!("cn = x , o = y".parse::<Subject>().unwrap().to_string(), "CN=x,O=y");
    assert_eq!("CN=\\C3\\BC".parse::<Subject>().unwrap().to_string(), "CN=ü");
    assert!("".parse::<Subject>().unwrap().is_empty());
}

#[test]
fn malformed_names_are_rejected_with_the_reason() {
    for (text, said) in [
        ("web-1", "TYPE=value"),
        ("XX=1", "attribute type"),
        ("C=DEU", "1 to 2 characters"),
        ("C=D1", "two letters"),
        ("DC=ü", "ASCII"),
        ("CN=", "1 to 64"),
        ("CN=a,", "TYPE=value"),
    ] {
        let error = text.parse::<Subject>().unwrap_err().to_string();
        assert!(error.contains(said), "{text}: {error}");
    }
    assert!(Subject::common_name(&"x".repeat(65)).is_err());
    assert!(Subject::common_name(&"ü".repeat(64)).is_ok());
}

#[test]
fn a_value_that_does_not_fit_its_type_is_encoded_again_or_refused() {
    for (given, expected) in [
        ("CN=#1303612062", Some("CN=#1303612062")),
        ("CN=#1e020061", Some("CN=#1e020061")),
        ("CN=#1303615f62", Some("CN=a_b")),
        ("CN=#13022a26", Some("CN=*&")),
        ("CN=#1302c3a4", Some("CN=ä")),
        ("CN=#1401e4", Some("CN=ä")),
        ("CN=#1a0161", Some("CN=a")),
        ("CN=#0c026100", Some("CN=a")),
        ("CN=a,OU=#0c00,C=#1300", Some("CN=a")),
        ("emailAddress=#1303614062", Some("emailAddress=a@b")),
        ("serialNumber=#1303615f62", Some("serialNumber=#0c03615f62")),
        ("CN=#0c03610062", None),
        ("CN=#0c01ff", None),
        ("CN=#020101", None),
        ("1.2.4294967295=a", None),
        ("C=#1303555341", None),
    ] {
        let expected = expected.map(|text| text.parse::<Subject>().unwrap());
        assert_eq!(given.parse::<Subject>().unwrap().well_formed().ok(), expected, "{given}");
    }
}
