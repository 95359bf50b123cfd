module tenure/tenureecho5

go 1.27

require (
	github.com/labstack/echo/v5 v5.5.0
	tenure v0.0.0
)

replace tenure => ../
