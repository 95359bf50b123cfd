CREATE TABLE IF NOT EXISTS tenure_receipts (
  scope VARBINARY(512) NOT NULL,
  `key` VARBINARY(1020) NOT NULL,
  step VARBINARY(256) NOT NULL,
  fingerprint VARBINARY(128),
  attempt VARBINARY(32) NOT NULL,
  result MEDIUMBLOB,
  result_type VARBINARY(255),
  result_attributes MEDIUMBLOB,
  written_at DATETIME(6) NOT NULL,
  PRIMARY KEY (scope, `key`, step),
  INDEX tenure_receipts_written_at (written_at)
) ENGINE=InnoDB ROW_FORMAT=DYNAMIC;
