# The network of the stack, with the resources that the community's VPC module creates.
data "aws_availability_zones" "all" {
  state = "available"
}

locals {
  tags = { "stage-${var.stage}" = "yes" }
}

resource "aws_vpc" "main" {
  cidr_block           = "10.20.0.0/16"
  enable_dns_hostnames = var.stage == 1
  tags                 = local.tags
}

resource "aws_subnet" "private" {
  count                   = 3
  vpc_id                  = aws_vpc.main.id
  cidr_block              = cidrsubnet(aws_vpc.main.cidr_block, 8, count.index)
  availability_zone       = data.aws_availability_zones.all.names[count.index]
  map_public_ip_on_launch = count.index == 0
}

resource "aws_internet_gateway" "main" {
  vpc_id = aws_vpc.main.id
}

resource "aws_eip" "nat" {
  domain = "vpc"
  tags   = local.tags
}

resource "aws_nat_gateway" "main" {
  allocation_id = aws_eip.nat.id
  subnet_id     = aws_subnet.private[0].id
}

resource "aws_route_table" "main" {
  count  = 2
  vpc_id = aws_vpc.main.id
}

resource "aws_route" "out" {
  route_table_id         = aws_route_table.main[0].id
  destination_cidr_block = "0.0.0.0/0"
  gateway_id             = var.stage == 1 ? aws_internet_gateway.main.id : null
  nat_gateway_id         = var.stage == 2 ? aws_nat_gateway.main.id : null
}

resource "aws_route_table_association" "main" {
  subnet_id      = aws_subnet.private[1].id
  route_table_id = aws_route_table.main[var.stage - 1].id
}

resource "aws_default_route_table" "main" {
  default_route_table_id = aws_vpc.main.default_route_table_id
  tags                   = local.tags
}

resource "aws_default_security_group" "main" {
  vpc_id = aws_vpc.main.id
}

resource "aws_default_network_acl" "main" {
  default_network_acl_id = aws_vpc.main.default_network_acl_id
  ingress {
    rule_no    = 100
    action     = "allow"
    protocol   = "tcp"
    from_port  = 1
    to_port    = 1000 * var.stage
    cidr_block = "0.0.0.0/0"
  }
  egress {
    rule_no         = 101
    action          = "allow"
    protocol        = "-1"
    from_port       = 0
    to_port         = 0
    ipv6_cidr_block = "::/0"
  }
  lifecycle {
    ignore_changes = [subnet_ids]
  }
}

resource "aws_security_group" "inline" {
  name   = "inline"
  vpc_id = aws_vpc.main.id
  ingress {
    protocol    = "tcp"
    from_port   = 80
    to_port     = 80
    cidr_blocks = ["10.${var.stage}.0.0/16", "192.0.2.0/24"]
    self        = true
    description = "web"
  }
  egress {
    protocol         = "-1"
    from_port        = 0
    to_port          = 0
    cidr_blocks      = ["0.0.0.0/0"]
    ipv6_cidr_blocks = ["::/0"]
  }
}

resource "aws_security_group" "tasks" {
  name   = "tasks"
  vpc_id = aws_vpc.main.id
}

resource "aws_vpc_security_group_ingress_rule" "web" {
  security_group_id            = aws_security_group.tasks.id
  referenced_security_group_id = aws_security_group.inline.id
  ip_protocol                  = "tcp"
  from_port                    = 8080
  to_port                      = 8080 + var.stage
  description                  = "stage ${var.stage}"
  tags                         = local.tags
}

resource "aws_vpc_security_group_egress_rule" "all" {
  security_group_id = aws_security_group.tasks.id
  ip_protocol       = "-1"
  cidr_ipv4         = "0.0.0.0/0"
}

resource "aws_security_group_rule" "ping" {
  security_group_id = aws_security_group.tasks.id
  type              = "ingress"
  protocol          = "icmp"
  from_port         = -1
  to_port           = -1
  cidr_blocks       = [aws_vpc.main.cidr_block]
  description       = "stage ${var.stage}"
}

resource "aws_service_discovery_private_dns_namespace" "main" {
  name        = "shop.local"
  vpc         = aws_vpc.main.id
  description = "stage ${var.stage}"
  tags        = local.tags
}

resource "aws_service_discovery_http_namespace" "main" {
  name = "shop"
}

resource "aws_service_discovery_service" "web" {
  name          = "web"
  force_destroy = true
  dns_config {
    namespace_id = aws_service_discovery_private_dns_namespace.main.id
    dns_records {
      type = "A"
      ttl  = 5 * var.stage
    }
  }
  health_check_custom_config {
    failure_threshold = 1
  }
}

resource "aws_service_discovery_instance" "legacy" {
  service_id  = aws_service_discovery_service.web.id
  instance_id = "legacy"
  attributes  = { AWS_INSTANCE_IPV4 = "192.0.2.${var.stage}" }
}
