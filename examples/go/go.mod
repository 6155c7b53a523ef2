module example.com/quorate-examples

go 1.21
