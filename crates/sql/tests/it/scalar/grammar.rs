//! A grammar of well-typed expressions that mean the same in Squall and PostgreSQL.
//!
//! In a rule, `«x»` stands for an expression of the kind `x`. Leaves are columns, because PostgreSQL evaluates
//! constants while planning, and so reports errors in branches that no row reaches.

use squall_types::DataType;

use super::Random;

pub struct Kind {
    pub letter: char,
    pub data_type: DataType,
    pub sql_type: &'static str,
    /// Values for the columns `x1` and `x2`, where `x` is the letter.
    pub samples: &'static [&'static str],
    /// One rule on each line, or several separated by ` ; `.
    rules: &'static str,
}

#[rustfmt::skip]
pub const KINDS: [Kind; 8] = [
    Kind {
        letter: 'b', data_type: DataType::Bool, sql_type: "bool",
        samples: &["true", "f", " YES", "off"],
        rules: r"«b» AND «b» ; «b» OR «b» ; NOT «b» ; «b» OR «b» AND NOT «b» ; «b» IS TRUE ; «b» IS NOT FALSE
            «b» IS UNKNOWN ; «b» IS NOT TRUE ; «b» IS FALSE ; «b» IS NOT UNKNOWN ; «b» < «b» ; «i»::int4::bool
            «i» «op» «f» ; «i» «op» '7' ; 2 «op» «i» ; «t» «op» 'abc' ; s1 - s2 «op» «v» ; «d» «op» «d»
            «s» «op» «d» ; «s» «op» '2026-03-29T03:30:00+02:00' ; «t»::bool ; «j» = «j» ; «j» ? 'a' ; «j» ? «t»
            «i» BETWEEN i1 AND i2 ; «t» NOT BETWEEN t1 AND t2 ; «f» BETWEEN 0 AND 2.5 ; «i» IN (1, 7, -3)
            «i» NOT IN (0, NULL, 2) ; «t» IN ('', 'abc', 'Zoë') ; «f» IN (f1, f2) ; t1 NOT IN (t2, 'a')
            «i» IS DISTINCT FROM «i» AND «b» ; «t» IS NOT DISTINCT FROM «t» OR «b» ; NOT «i» = «i»
            «i» = «i» IS NULL ; «t» LIKE «like» ; «t» NOT LIKE «like» ; «t» ILIKE «like» ; «t» NOT ILIKE «like»
            «t» !~~ «like» ; «t» LIKE '%!%%' ESCAPE '!' ; «t» LIKE '%\%' ESCAPE ''
            «t» LIKE replace(«t», '\', '') || '%' ; «t» ~ «re» ; «t» ~* «re» ; «t» !~ «re» ; «t» !~* «re»
            regexp_like(«t», «re», 'i') ; «t» || «t» ~ «re» ; «t» ~ «re» = «b» ; «b» = «t» LIKE «like»
            «j» ->> 'a' = '1' ; «i» & 1 = 1 ; starts_with(«t», «t») ; «t» = ANY(«l») ; «t» <> ALL(«l»)
            «t» < ANY(«l») ; «l» @> «l» ; «l» && «l» ; «l» <@ '{a,b}'",
    },
    Kind {
        letter: 'i', data_type: DataType::Int, sql_type: "bigint",
        samples: &["0", "1", "-1", "2", "7", "-3", " +42 ", "1000", "3037000500", "9223372036854775807",
            "-9223372036854775808"],
        rules: r"«i» + «i» ; «i» - «i» ; «i» * «i» ; «i» / «i» ; «i» % «i» ; - «i» ; «i» + «i» * «i» - 1
            «i» / 2 * 2 ; «i» + '5' ; abs(«i») ; mod(«i», «i») ; «i» & «i» ; «i» | «i» ; «i» # «i» ; ~ «i» ; «i» << 3
            «i» >> 1 ; - «i» % 3 ; «f»::bigint ; «t»::bigint ; «b»::int::bigint ; «i»::smallint::bigint
            (j1 -> 'a')::bigint ; length(«t»)::bigint ; octet_length(«t»)::bigint ; length(«y»)::bigint
            ascii(«t»)::bigint ; position(«t» IN «t»)::bigint ; strpos(«t», 'b')::bigint
            regexp_count(«t», «re»)::bigint ; cardinality(«l»)::bigint ; array_length(«l», 1)::bigint
            array_position(l1, t1)::bigint ; jsonb_array_length(j1)::bigint",
    },
    Kind {
        letter: 'f', data_type: DataType::Float, sql_type: "float8",
        samples: &["0", "-0", "1", "2.5", "-1.5", "0.1", "3.5", "2.675", "1e15", "1.5e-5", "1e300", "1e-300", "NaN",
            "Infinity", "-inf"],
        rules: r"«f» + «f» ; «f» - «f» ; «f» * «f» ; «f» / «f» ; - «f» ; «f» * «i» ; «i» / «f» ; «f» + 0.5
            «f» ^ «f» ; «f» ^ 2 ; abs(«f») ; sign(«f») ; ceil(«f») ; floor(«f») ; round(«f») ; trunc(«f») ; sqrt(«f»)
            exp(«f») ; ln(«f») ; log(«f») ; power(«f», «i») ; sin(«f») ; cos(«f») ; tan(«f») ; asin(«f») ; acos(«f»)
            atan(«f») ; atan2(«f», «f») ; degrees(«f») ; radians(«f») ; «f» * pi() ; «i»::float8 ; «t»::float8
            coalesce(«i», «f») ; round(«f»::numeric, «n»)::float8 ; trunc(«f»::numeric, «n»)::float8
            extract(«field» FROM «s»)::float8 ; date_part('«field»', «d») ; extract(epoch FROM «v»)::float8
            date_part('«time»', «s» - «s»)",
    },
    Kind {
        letter: 't', data_type: DataType::Text, sql_type: "text",
        samples: &["", "a", "b", "abc", "aXbxc", " a b ", "Zoë", "straße ÉTÉ", "a,b,,c", "12", "-2.50", "t",
            "50%_off", "a\\b", "l1\nl2", "日本語", "it's \"so\""],
        rules: r#"«t» || «t» ; «t» || «i» ; «f» || «t» ; «t» || «b» ; 'x' || «s» ; «t» || «i» + 1
            concat(«t», «i», «b», «f», «s») ; concat_ws(«t», «t», «i», «t») ; upper(«t») ; lower(«t») ; initcap(«t»)
            reverse(«t») ; trim(«t») ; ltrim(«t») ; rtrim(«t», «t») ; trim(LEADING «t» FROM «t»)
            trim(BOTH FROM «t») ; btrim(«t», 'ac ') ; «t»::varchar(2)::text ; substr(«t», «n»)
            substr(«t», «n», «n») ; substring(«t» FROM «n» FOR «n») ; substring(«t» FOR «n») ; left(«t», «n»)
            right(«t», «n») ; lpad(«t», «n») ; lpad(«t», «n», «t») ; rpad(«t», «n», «t») ; repeat(«t», «n»)
            overlay(«t» PLACING «t» FROM «n») ; overlay(«t» PLACING t1 FROM «n» FOR «n») ; replace(«t», «t», «t»)
            translate(«t», «t», «t») ; split_part(«t», ',', «n») ; split_part(«t», «t», «n») ; chr(«n» + 70)
            to_hex(«i») ; regexp_replace(«t», «re», '<\&|\1\\>') ; regexp_replace(«t», «re», «t», 'gi')
            substring(«t» FROM «re») ; regexp_substr(«t», «re») ; «i»::text ; «f»::text ; «b»::text ; «s»::text
            «d»::text ; «y»::text ; «l»::text ; (s1 - s2)::text ; «j»::text ; «j» ->> 'a' ; j1 ->> «n»
            «j» #>> '{b,1}' ; jsonb_typeof(«j») ; «l»[«n»] ; array_to_string(«l», «t») ; encode(«y», 'hex')
            encode(y1, 'base64') ; convert_from(y1, 'UTF8') ; to_char(«s», 'YYYY-MM-DD"T"HH24:MI:SS.US TZ OF')
            to_char(«d», 'FMDay, FMDD Month yy HH12 am MS tz')
            to_char(«s», 'Dy DY mon DDD D ID IW IYYY WW Q SSSS FF2 FMHH FMMS TZH:TZM')"#,
    },
    Kind {
        letter: 's', data_type: DataType::Timestamp, sql_type: "timestamptz",
        samples: &["2026-01-31 12:00:00", "2024-02-29T23:59:59.999999Z", "1969-12-31 23:59:59.5", "2026-03-29 02:30",
            "2026-10-25 00:30:00+00", "2026-10-25 02:30:00", "2026-11-01 01:30:00-05", "2000-01-01",
            "2021-01-03 10:00:00.1234567 +0530", "2026-07-01 12:00 Europe/Paris"],
        rules: r"«s» + «v» ; «s» - «v» ; «v» + «s» ; «s» + INTERVAL '1 month' ; «s» - INTERVAL '1.5 years 2 days'
            «s» + '90 min' ; «s» + «n» * INTERVAL '1 mon' ; date_trunc('«unit»', «s»)
            date_trunc('«unit»', «s», «zone») ; date_bin('15 minutes', «s», '1900-01-01 00:00:07+00')
            «d» AT TIME ZONE «zone» ; «d»::timestamptz ; to_timestamp(«n» * 100000.25) ; «s»::text::timestamptz
            «s»::date::timestamptz
            to_timestamp(to_char(«s», 'DD/MM/YYYY HH12:MI:SS.MS PM'), 'DD/MM/YYYY HH12:MI:SS.MS PM')
            to_timestamp(to_char(«s», 'Dy Mon DD HH24:MI:SS -0330 YYYY'), 'Dy Mon DD HH24:MI:SS TZHTZM YYYY')
            to_date(to_char(«s», 'YYMMDD'), 'YYMMDD')::timestamptz",
    },
    Kind {
        letter: 'j', data_type: DataType::Json, sql_type: "jsonb",
        samples: &[r#"{"a": 1, "b": [true, "x", 2.5], "aa": {"a": "é\n\""}}"#, r#"{"a": 2.5}"#, r#"{"a": "7"}"#,
            r#"[1, [2, 3], {"a": []}, "a"]"#, "[]", r#"{"$bytes": "AA=="}"#],
        rules: r"«j» -> 'a' ; «j» -> 'b' -> 0 ; «j» -> «t» ; j1 -> «n» ; «j» #> '{aa,a}' ; «j»['b'] ; to_jsonb(«t»)
            to_jsonb(«i») ; to_jsonb(«b») ; «j»::text::jsonb",
    },
    Kind {
        letter: 'l', data_type: DataType::TextList, sql_type: "text[]",
        samples: &["{}", "{a}", "{a,b}", r#"{ abc , "a b",NULL,"", "q\"\\"}"#],
        rules: r"ARRAY[«t», «t»] ; string_to_array(«t», ',') ; string_to_array(«t», «t») ; «l» || «l»
            regexp_match(«t», «re») ; regexp_match(«t», «re», 'i') ; regexp_split_to_array(«t», «re»)
            «l»::text::text[]",
    },
    Kind {
        letter: 'y', data_type: DataType::Bytes, sql_type: "bytea",
        samples: &["", "abc", r"\xff01", r"a\\\101"],
        rules: r"«y» || «y» ; convert_to(«t», 'UTF8') ; decode(«t», 'hex') ; decode(encode(«y», 'base64'), 'base64')
            «t»::bytea",
    },
];

/// Rules for every kind. `«=»` is the kind itself.
const GENERIC: &str = "CASE WHEN «b» THEN «=» ELSE «=» END ; CASE «i» WHEN 1 THEN «=» WHEN i2 THEN «=» END
    coalesce(«=», «=», NULL) ; nullif(«=», «=»)";
/// Rules for every kind that has an order.
const ORDERED: &str = "greatest(«=», «=», NULL) ; least(«=», «=»)";
const TESTS: &str = "«=» «op» «=» ; «=» IS NULL ; «=» IS NOT NULL ; «=» IS DISTINCT FROM «=»";

/// Rules for the kinds that are not columns: a small int, a local time, an interval, and constant arguments.
fn helper(name: &str) -> &'static str {
    match name {
        "n" => "((«i» % 7)::int4) ; ((i1 % 4)::int4) ; 1 ; 2",
        "d" => {
            "(«s» AT TIME ZONE «zone») ; («s»::timestamp) ; (date_trunc('«unit»', s1::timestamp) + «v»)
            make_timestamp(2026, «n», 28, «n», 5, 1.5)"
        }
        "v" => {
            "(s1 - s2) ; (INTERVAL '1 day 02:03:04.5') ; (INTERVAL '1.5h' * «n») ; (- INTERVAL '90' MINUTE)
            (INTERVAL '2 weeks -3 ms ago') ; ((s1 - s2) * 0 + '36 hours') ; (INTERVAL '10 seconds' / 4)"
        }
        "op" => "= ; <> ; < ; <= ; > ; >= ; !=",
        "like" => {
            r"'a%' ; '%c' ; '%b%' ; 'a_c' ; '%' ; '' ; '_%_' ; 'zo_' ; '%\%\_%' ; 'a%b%c' ; 'a%a' ; 'l1_l2' ; '%été'"
        }
        "re" => r"'b' ; '^a.*c$' ; '([a-z])(x)?' ; '\d+' ; 'b*' ; '\s*,\s*' ; '1.l' ; '' ; '[[:digit:]]{2}' ; 'z(o)'",
        "zone" => "'UTC' ; 'Europe/Paris' ; 'America/New_York' ; 'asia/kolkata'",
        "time" => "microseconds ; milliseconds ; second ; minute ; hour ; day",
        "unit" => "«time» ; week ; month ; quarter ; year ; decade ; century",
        "field" => "«unit» ; «unit» ; epoch ; dow ; isodow ; doy ; isoyear",
        other => panic!("no rule for {other}"),
    }
}

fn split(rules: &str) -> impl Iterator<Item = &str> {
    rules.lines().flat_map(|line| line.split(" ; ")).map(str::trim)
}

impl Kind {
    pub fn rules(&self) -> Vec<String> {
        let ordered = if self.letter == 'j' { "" } else { ORDERED };
        let own = [self.rules, GENERIC, ordered].into_iter().flat_map(split).map(|rule| (rule, self.letter));
        let tested = if self.letter == 'b' { "iftsly" } else { "" };
        let tests = tested.chars().flat_map(|letter| split(TESTS).map(move |rule| (rule, letter)));
        own.chain(tests).map(|(rule, letter)| rule.replace("«=»", &format!("«{letter}»"))).collect()
    }
}

/// Replaces each placeholder in `rule` with an expression of at most `depth` levels.
pub fn expand(rule: &str, depth: usize, random: &mut Random) -> String {
    let Some((before, rest)) = rule.split_once('«') else { return rule.into() };
    let (name, after) = rest.split_once('»').expect("a placeholder is closed");
    let inner = match KINDS.iter().find(|kind| name == kind.letter.to_string()) {
        Some(_) if depth == 0 || random.below(3) == 0 => format!("{name}{}", 1 + random.below(2)),
        Some(kind) => {
            let rules = kind.rules();
            format!("({})", expand(&rules[random.below(rules.len())], depth - 1, random))
        }
        None => expand(random.pick(&split(helper(name)).collect::<Vec<_>>()), depth.saturating_sub(1), random),
    };
    format!("{before}{inner}{}", expand(after, depth, random))
}
