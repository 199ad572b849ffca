from math import exp as exp
from math import sqrt as sqrt
