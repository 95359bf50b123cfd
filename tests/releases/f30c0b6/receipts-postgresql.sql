CREATE TABLE IF NOT EXISTS tenure_receipts (
  scope text COLLATE "C" NOT NULL,
  key text COLLATE "C" NOT NULL,
  step text COLLATE "C" NOT NULL,
  fingerprint text,
  attempt text NOT NULL,
  result bytea,
  result_type text,
  result_attributes text,
  written_at timestamptz NOT NULL,
  PRIMARY KEY (scope, key, step)
);
CREATE INDEX IF NOT EXISTS tenure_receipts_written_at ON tenure_receipts (written_at);
INSERT INTO tenure_receipts VALUES ('payments', 'python-alone-é', '', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', 'ffefb7575aaf5aab9579f6af1cc4fee4', '\x5b22707974686f6e222c315d', 'application/json', NULL, '2027-01-05 11:08:49.322951+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'python-nothing', '', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', '11dd3ab75ebcc4d0900e96937b601c03', '\x6e756c6c', 'application/json', NULL, '2027-01-05 11:08:49.176387+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'python-object', '', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', '5ae3c93ea94c558e40d6e0aa100bee18', '\x7b226279223a22707974686f6e222c2274657874223a227061696420e29c93227d', 'application/json', NULL, '2027-01-05 11:08:49.107393+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'python-step', 'refund', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', 'a415a053fef589b7b8c24e0043280a2b', '\x22707974686f6e22', 'application/json', NULL, '2027-01-05 11:08:49.226418+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'python-typed', '', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', '1a27d63ccaebaaf52783d8def6d77577', '\x5b22392e3930222c224150383d225d', 'application/json', '{"python-shape": "[\"l\",[\"Decimal\"],[\"bytes\"]]"}', '2027-01-05 11:08:49.278266+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'typescript-alone-é', '', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', '7cbfa3d7a6ea4eb6a1aaab87e43f2ef5', '\x5b2274797065736372697074222c315d', 'application/json', NULL, '2027-01-05 11:08:53.507701+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'typescript-nothing', '', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', '9aa02b9402004542b2ba14366936ce06', '\x', NULL, NULL, '2027-01-05 11:08:53.300156+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'typescript-object', '', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', '59b25054f4ba41b683c008d1ce658639', '\x7b226279223a2274797065736372697074222c2274657874223a227061696420e29c93227d', 'application/json', NULL, '2027-01-05 11:08:53.191309+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'typescript-step', 'refund', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', '13913161a9dc4ec4979d03a7846b752c', '\x227479706573637269707422', 'application/json', NULL, '2027-01-05 11:08:53.388852+00:00');
INSERT INTO tenure_receipts VALUES ('payments', 'typescript-typed', '', 'fe50b64954720ccb97ff36a6bd105b6c6018565eea17352a8e1c095204ff4e62', '4a198004203d40b182bc40272b9410e6', '\x5b22392e3930222c224150383d225d', 'application/json', NULL, '2027-01-05 11:08:53.459090+00:00');
