module driver

go 1.24

require tenure v0.0.0

replace tenure => ../../../../clients/go
