"""The table and the queries of ClickBench (https://github.com/ClickHouse/ClickBench), a suite of tpc.py.

The queries have a non-commercial license, so they are not part of this repository.
"""

import re

# The columns of `hits`, in order. Those without a type are `smallint`.
SCHEMA = """
    WatchID:bigint JavaEnable Title:text GoodEvent EventTime:timestamp EventDate:date CounterID:int ClientIP:int RegionID:int UserID:bigint
    CounterClass OS UserAgent URL:text Referer:text IsRefresh RefererCategoryID RefererRegionID:int URLCategoryID URLRegionID:int
    ResolutionWidth ResolutionHeight ResolutionDepth FlashMajor FlashMinor FlashMinor2:text NetMajor NetMinor UserAgentMajor
    UserAgentMinor:text CookieEnable JavascriptEnable IsMobile MobilePhone MobilePhoneModel:text Params:text IPNetworkID:int TraficSourceID
    SearchEngineID SearchPhrase:text AdvEngineID IsArtifical WindowClientWidth WindowClientHeight ClientTimeZone ClientEventTime:timestamp
    SilverlightVersion1 SilverlightVersion2 SilverlightVersion3:int SilverlightVersion4 PageCharset:text CodeVersion:int IsLink IsDownload
    IsNotBounce FUniqID:bigint OriginalURL:text HID:int IsOldCounter IsEvent IsParameter DontCountHits WithHash HitColor:text
    LocalEventTime:timestamp Age Sex Income Interests Robotness RemoteIP:int WindowName:int OpenerName:int HistoryLength BrowserLanguage:text
    BrowserCountry:text SocialNetwork:text SocialAction:text HTTPError SendTiming:int DNSTiming:int ConnectTiming:int ResponseStartTiming:int
    ResponseEndTiming:int FetchTiming:int SocialSourceNetworkID SocialSourcePage:text ParamPrice:bigint ParamOrderID:text ParamCurrency:text
    ParamCurrencyID OpenstatServiceName:text OpenstatCampaignID:text OpenstatAdID:text OpenstatSourceID:text UTMSource:text UTMMedium:text
    UTMCampaign:text UTMContent:text UTMTerm:text FromTag:text HasGCLID RefererHash:bigint URLHash:bigint CLID:int
"""
TYPES = {name: kind or "smallint" for name, _, kind in (column.partition(":") for column in SCHEMA.split())}

# Like the official rows, the generated ones are sorted by counter and date, and contain the constants that the queries look for.
MACROS = """
    create macro uniform(seed, n) as (hash(seed) % n)::bigint;
    create macro skewed(seed, n) as (pow(uniform(seed, 1000000000) / 1e9, 3) * n)::bigint;
    create macro one_in(seed, n) as uniform(-seed, n) = 0;
    create macro identifier(number) as (hash(number) >> 1)::bigint;
"""
TIME = "timestamp '2013-07-01' + to_seconds(8 * i % {rows} * 31 * 86400 // {rows})"
VALUES = {
    "WatchID": "identifier(i)",
    "Title": "if(one_in({seed}, 300), 'Google', 'Заголовок') || ' страницы ' || skewed({seed}, {rows} // 5)",
    "EventDate": TIME,
    "CounterID": "60 + 8 * i // {rows}",
    "ClientIP": "hash(skewed({seed}, {rows} // 5)) % 2000000000",
    "RegionID": "skewed({seed}, 4000)",
    "UserID": "if(i % 250000 = 0, 435090932899640449, identifier(skewed({seed}, {rows} // 5)))",
    "URL": "'http://' || if(one_in({seed}, 500), 'google', 'site') || '.example.com/a/long/path/page?id=' || skewed({seed}, {rows} // 4)",
    "Referer": "'https://www.host' || skewed({seed}, 8) || '.org/search/' || skewed(-{seed}, {rows} // 4)",
    "IsRefresh": "one_in({seed}, 10)",
    "ResolutionWidth": "2560 - skewed({seed}, 2000)",
    "MobilePhoneModel": "if(one_in({seed}, 15), 'model ' || skewed({seed}, 100), '')",
    "TraficSourceID": "uniform({seed}, 9) - 1",
    "SearchPhrase": "if(one_in({seed}, 7), 'words of phrase ' || skewed({seed}, {rows} // 10), '')",
    "AdvEngineID": "if(one_in({seed}, 100), skewed({seed}, 20), 0)",
    "WindowClientWidth": "uniform({seed}, 2000)",
    "WindowClientHeight": "uniform({seed}, 1000)",
    "IsLink": "one_in({seed}, 10)",
    "IsDownload": "one_in({seed}, 50)",
    "DontCountHits": "one_in({seed}, 10)",
    "RefererHash": "if(one_in({seed}, 8), 3594120000172545465, identifier(skewed({seed}, {rows} // 4)))",
    "URLHash": "if(one_in({seed}, 8), 2868770270353813622, identifier(skewed({seed}, {rows} // 4)))",
}
OTHER_VALUES = {
    "smallint": "skewed({seed}, 20)",
    "int": "skewed({seed}, 1000)",
    "bigint": "skewed({seed}, 1000)",
    "text": "if(one_in({seed}, 10), 'value ' || skewed({seed}, 100), '')",
    "timestamp": TIME,
}

# The official file stores days and seconds as integers.
CONVERSIONS = {"date": "date '1970-01-01' + \"{name}\"::int", "timestamp": 'epoch_ms("{name}"::bigint * 1000)'}


def create_generated_view(connection, rows):
    connection.execute(MACROS)
    columns = []
    for index, (name, kind) in enumerate(TYPES.items()):
        value = (VALUES.get(name) or OTHER_VALUES[kind]).format(seed=f"(i * {len(TYPES)} + {index})", rows=rows)
        columns.append(f'({value})::{kind} as "{name}"')
    connection.execute(f"create view hits as select {', '.join(columns)} from range({rows}) t(i)")


def create_official_view(connection, path):
    converted = (f'{CONVERSIONS[kind].format(name=name)} as "{name}"' for name, kind in TYPES.items() if kind in CONVERSIONS)
    connection.execute(f"create view hits as select * replace ({', '.join(converted)}) from read_parquet('{path}', binary_as_string = true)")


def read_queries(path):
    """Returns the queries in the benchmark's `datafusion/queries.sql`, without the conversions that the table has already applied."""
    text = re.sub(r'to_timestamp_seconds\(("\w+")\)', r"\1", path.read_text())
    text = re.sub(r"::INT::DATE|::TEXT", "", text)
    return [line.strip().removesuffix(";") for line in text.splitlines() if line.strip()]
