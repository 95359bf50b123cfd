# A replay is the same value, or an error.

- name: a value is stored as JSON and replayed
  wrappers: [once]
  cases: &values
    json: {type: json, text: '{"a":[1,2.5,null,true,"é😀"]}', same: &json {json: '{"a":[1,2.5,null,true,"é😀"]}'}, stored: *json}
    float: {type: json, text: "0.30000000000000004", same: &float {json: "0.30000000000000004"}, stored: *float}
    int64: {type: int64, text: &long "1234567890123456789", same: *long, stored: *long}
    decimal: {type: decimal, text: "10.50", same: "10.50", stored: '"10.50"', needs: [decimal]}
    uuid: {type: uuid, text: &uuid 8e03978e-40d5-43e8-bc93-6894a57f9324, same: *uuid, stored: '"8e03978e-40d5-43e8-bc93-6894a57f9324"'}
    bytes: {type: bytes, text: AP/+gA==, same: AP/+gA==, stored: '"AP/+gA=="'}
    record: {type: record, text: '{"id":7,"name":"a"}', same: &record {json: '{"id":7,"name":"a"}'}, stored: *record}
    model: {type: model, text: '{"id":7,"name":"a"}', same: *record, stored: *record, needs: [model]}
  steps:
    - call: {type: $type, action: {value: $text}, ended: {outcome: ran, value: $same}}
    - record: {payload: {type: application/json, text: $stored}}
    - call: {by: other, type: $type, ended: {outcome: replayed, value: $same}}

- name: a value replays in another language
  wrappers: [once]
  across: true
  cases: *values
  steps:
    - call: {type: $type, action: {value: $text}}
    - call: {by: other, type: $type, ended: {outcome: replayed, value: $same}}

- name: a time replays in another language
  wrappers: [once]
  across: true
  steps:
    - call: {type: time, action: {value: "2024-05-01T12:30:00.250Z"}}
    - call: {by: other, type: time, ended: {outcome: replayed, instant_ms: 1714566600250}}

- name: a time is read in each form
  wrappers: [once]
  each: {text: ['"2024-05-01T12:30:00.250Z"', '"2024-05-01T14:30:00.250000+02:00"']}
  steps:
    - stored: {payload: {type: application/json, text: $text}}
    - call: {type: time, ended: {outcome: replayed, instant_ms: 1714566600250}}

- name: nothing replays in another language
  wrappers: [once]
  across: true
  each: {written: [unit, json], read: [unit, json]}
  steps:
    - call: {type: $written, action: {value: "null"}}
    - call: {by: other, type: $read, ended: {outcome: replayed, value: "null"}}

- name: a result replays in another language
  wrappers: [lease, once_many, middleware]
  across: true
  steps:
    - call: {action: {}}
    - call: {by: other, ended: {outcome: replayed, value: '"k"'}}

- name: a mark is read in another language
  wrappers: [once]
  across: true
  steps:
    - call: {type: opaque, action: {}, ended: {outcome: unencodable}}
    - call: {by: other, ended: {outcome: not_kept}}

- name: a long integer never loses digits
  wrappers: [once]
  each:
    text:
      - "1234567890123456789"
      - '{"id":[-9007199254740993]}'
      - "18446744073709551615"
      - "123456789012345678901234567890"
  steps:
    - stored: {payload: {type: application/json, text: $text}}
    - call: {ended: {any: [{outcome: unreadable}, {outcome: replayed, value: {json: $text}}]}}

- name: a set is stored with its members, or not at all
  wrappers: [once]
  steps:
    - call: {type: set, action: {}, ended: {}}
    - call:
        by: other
        ended: {any: [{outcome: not_kept}, {value: {json: "[1,2]"}}, {value: {json: "[2,1]"}}]}

- name: a result of another type is an error
  wrappers: [once]
  cases:
    no JSON: {type: json, text: "{"}
    a fraction for an integer: {type: int64, text: "1.5"}
    no time: {type: time, text: '"soon"'}
    no base64: {type: bytes, text: '"%%%"'}
  steps:
    - stored: {payload: {type: application/json, text: $text}}
    - call: {type: $type, ended: {outcome: unreadable}}

- name: a key has a type
  wrappers: [once]
  cases:
    int: {type: int, key: "1234567890123456789"}
    uuid: {type: uuid, key: *uuid}
  steps:
    - call: {key: $key, key_type: $type, action: {}}
    - record: {key: $key, is: complete}

- name: a key that was used for another request is refused
  wrappers: [once, lease, run]
  steps:
    - call: {fingerprint: aaaaaaaaaaaaaaaa, action: {}}
    - call: {fingerprint: bbbbbbbbbbbbbbbb, ended: {outcome: mismatch}}

- name: the portable fingerprint is the hash of RFC 8785
  wrappers: [once]
  cases:
    a whole float:
      value: '{"amount":10.0}'
      hash: a8b88b82fe90a16048eb8851fe382405395cd395dafaa7ca9be90ec00f82a72b
    order and spaces:
      value: '{ "b": [1, null, true], "a": {"10": 1, "9": 2} }'
      hash: 9feb79fe83f533d0d11d4361ab773ed8d45bd0f8c5fb5a1120dee7d61bd7e537
    numbers:
      value: '[333333333.33333329, 1E30, 4.50, 2e-3, 1e-27, -0.0, 1e-7, 0.000001]'
      hash: 664d980f0cc517f96bf9ab2f9c22b353a32396d5407b03b7e641612a0b29a39b
    the largest integer:
      value: '[9007199254740991, -9007199254740991]'
      hash: 84bad60c1793654a7cdca854230af90af531ecc8f7656e2c7b2bd91890017b37
    escapes:
      value: '"\u20ac$\u000F\u000aA\u0042\u0022\u005c\/\u007f"'
      hash: cc3547150610b1e19dec8c1b7f6ddec5ca498fa693092edb37c4e47477b0bd1f
    keys in the order of UTF-16:
      value: '{"\ufb33":1,"\ud83d\ude00":2,"\u00f6":3}'
      hash: 3cac4c9ac2df0492ad0308eb6a08ceedba384174f3f63dd3734c9693e8dce21c
  steps:
    - fingerprint: {portable: true, value: $value, ended: {outcome: ok, value: $hash}}

- name: there is no portable fingerprint of
  wrappers: [once]
  cases:
    "2^53 + 1": {type: int64, value: "9007199254740993"}
    "-2^53": {type: int64, value: "-9007199254740992"}
    NaN: {type: nan, value: ""}
    an opaque object: {type: opaque, value: ""}
    a lone surrogate: {type: json, value: '"\ud800"', needs: [surrogate]}
  steps:
    - fingerprint: {portable: true, type: $type, value: $value, ended: {outcome: refused}}

- name: the released fingerprint stays
  wrappers: [once]
  needs: [released-fingerprint]
  cases:
    an object:
      value: '{"to":"a@example.org","cents":990}'
      hash: 6bb89e7eacbae8d55cf83c30ad836e541501b114b4d9b63ef66311b540877e26
    text beyond ASCII:
      value: '{"\ufb33":"\u00e9","\ud83d\ude00":[null,true,1.5]}'
      hash: 0c5805fcc3a8a4c7b4950f6b7af34e8751d4af5db0b83c11fdddbf60fa0ec3b9
    keys that are numbers:
      value: '{"10":1,"9":2}'
      hash: 616552edfd5a183bdce250113b15ed494216894acf4234431e9eef6a1eb9675a
  steps:
    - fingerprint: {value: $value, ended: {outcome: ok, value: $hash}}

- name: a value that would share its fingerprint with another has none
  wrappers: [once]
  needs: [released-fingerprint]
  each: {type: [nan, opaque, set]}
  steps:
    - fingerprint: {type: $type, ended: {outcome: refused}}

- name: in progress says whether an operator must act
  wrappers: [once, lease, middleware, run]
  steps:
    - given: manual
    - hold: {lease_ms: 1000}
    - call: {ended: {outcome: in_progress, expired: false, message: {not: {contains: operator}}}}
    - advance: 1001
    - call: {ended: {outcome: in_progress, expired: true, message: {contains: operator}}}

- name: an operator has completed without a payload
  wrappers: all
  cases:
    json: {wrappers: [once, powertools], options: {ended: {outcome: replayed, value: "null"}}}
    unit: {wrappers: [once], options: {type: unit, ended: {outcome: replayed, value: "null"}}}
    guard: {wrappers: [lease], options: {ended: {outcome: replayed}}}
    item: {wrappers: [once_many], options: {ended: {commit: 1}}}
    command: {wrappers: [run], options: {ended: {exit: 0, value: ""}}}
    request: {wrappers: [middleware], options: {ended: {outcome: not_kept, status: 409}}}
  steps:
    - given: manual
    - hold: {lease_ms: 10}
    - advance: 11
    - operator: {do: complete}
    - call: $options

- name: a mark of the first release is read
  wrappers: [once]
  cases:
    Rust: {payload: {attributes: {tenure-unwritten: key must be a string}}}
    Python and TypeScript: {payload: {type: application/vnd.tenure.no-result, attributes: {error: TypeError}}}
  steps:
    - stored: {payload: $payload}
    - call: {ended: {outcome: not_kept}}

- name: a result of the first release is read
  wrappers: [once, lease, powertools]
  steps:
    - stored: {payload: {type: application/json, text: '{"sent": "\u00e9", "cents": [990, 1.5]}'}}
    - call: {ended: {outcome: replayed, value: {json: '{"sent":"é","cents":[990,1.5]}'}}}

- name: a run of the first release is read
  wrappers: [run]
  steps:
    - stored: {payload: {type: application/vnd.tenure.run, body: AQAAAAJoaQ==, attributes: {exit-code: "3"}}}
    - call: {ended: {exit: 3, value: hi}}

- name: a placeholder for a missing value is no key
  wrappers: [once, consume, lease, once_many]
  each: {key: &placeholders [undefined, "null", None, "[object Object]"]}
  steps:
    - call: {key: $key, ended: {outcome: refused}}
    - record: {key: $key, is: absent}

- name: a placeholder can name a lock
  wrappers: [lock]
  each: {key: *placeholders}
  steps:
    - call: {key: $key, action: {}, ended: {outcome: ok}}

- name: a result that looks like nothing is a result
  wrappers: [once]
  each_case: true
  cases:
    unit: {type: unit, text: "null"}
    a null: {type: json, text: "null"}
    an empty text: {type: json, text: '""'}
    zero: {type: json, text: "0"}
    an empty list: {type: json, text: "[]"}
    a false value: {type: json, text: "false"}
  steps:
    - call: {type: $type, action: {value: $text}, ended: {outcome: ran, value: $text}}
    - call: {type: $type, ended: {outcome: replayed, value: $text}}
